package console

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/strakefs/strake/test/harness"
)

// Safety does not fault the layout that the guide recommends for a small disk, a NAS and a bucket.
func TestSafetyOfThreeTiers(t *testing.T) {
	if !isolated() {
		harness.Missing(t, "network and mount namespaces")
	}
	r := newBrowser(t)
	disk, nas, bucket := r.disk("disk"), r.disk("nas"), r.provider()
	t.Setenv("AWS_ACCESS_KEY_ID", bucket["access_key"])
	t.Setenv("AWS_SECRET_ACCESS_KEY", bucket["secret_key"])
	r.serveWith(fmt.Sprintf(`drive = [{name = "disk", path = %q}, {name = "nas", tier = "warm", path = %q}, {name = "cloud", tier = "cold", path = %q}]
		data.dir = %q
		volume.policy = "copies=hot:1:evictable,warm:1:evictable,cold:1"
		rest.listen = "127.0.0.1:0"
		s3.listen = "off"
		webdav.listen = "off"
		nfs.listen = "off"`, disk+"/s", nas+"/s", "s3://family/s?endpoint="+bucket["endpoint"], filepath.Join(r.dir, "data")))
	r.listen()
	photo := filepath.Join(r.dir, "photo")
	r.must(os.WriteFile(photo, bytes.Repeat([]byte("pixel"), 1<<18), 0o600))
	r.run("put", photo, "/")
	r.run("flush", "--copies")
	r.run("debug", "quiesce")

	r.do(chromedp.Navigate(r.url+"/#safety"), chromedp.WaitVisible("#token"), chromedp.SendKeys("#token", r.token+"\n"))
	r.until(`document.querySelector('[data-failure=bucket] .good')?.textContent === 'nothing is lost until drive nas fills up'`)
	r.lacks("What one failure would lose", "Needs attention", "copies=", "evictable", "--tier", "[[price]]")
	r.shot("safety-tiers")
	if out := r.run("status", "--verbose"); !strings.Contains(out, "if the bucket is lost: nothing is lost until drive nas fills up") ||
		!strings.Contains(out, "if a disk fails: ") || strings.Contains(out, "if a drive fails") {
		t.Errorf("status does not tell the bucket from the disks:\n%s", out)
	}

	r.must(os.Rename(nas+"/s", nas+"/away"))
	r.see("Drive nas is unreachable")
	r.until(`document.querySelector('.needs').querySelectorAll('li').length === 1 && document.querySelector('.plank.lost').textContent.startsWith('nas')`)
	r.lacks("What one failure would lose", "copies=", "evictable")
	r.see("mount another disk or NAS")
	r.until(`/where PATH is a folder on it\.\s+Open the drive$/.test(document.querySelector('.needs li p').textContent)`)
	r.shot("safety-tiers-outage")

	r.open("#files/main", "MiB used in all folders")
	r.lacks("PiB") // which the bucket only claims
	r.quiet()
}
