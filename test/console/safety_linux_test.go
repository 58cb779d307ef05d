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
	kit := filepath.Join(r.dir, "kit.txt")
	r.run("kit", "-o", kit)
	r.run("kit", "saved", strings.Fields(string(r.read(kit)))[3])
	r.run("flush", "--copies")
	r.run("debug", "quiesce")

	r.do(chromedp.Navigate(r.url+"/#safety"), chromedp.WaitVisible("#token"), chromedp.SendKeys("#token", r.token+"\n"))
	r.until(`document.querySelector('[data-failure=bucket] .good')?.textContent === 'nothing is lost until drive nas fills up'`)
	r.lacks("What one failure would lose", "Needs attention", "copies=", "evictable", "--tier", "[[price]]")
	// Today's chance leads, and the later one comes with its cause and a way out.
	r.until(`/Chance of loss within a year\s+1 in 980\s+The largest risk is a fire/i.test(document.body.innerText)`)
	r.see("After drive nas fills up, the chance will be 1 in 63")
	r.see("Strake does not know the provider of drive cloud")
	r.see("To keep every file in a second place")
	r.shot("safety-tiers")
	if out := r.run("status", "--verbose"); !strings.Contains(out, "if the bucket is lost: nothing is lost until drive nas fills up") ||
		!strings.Contains(out, "if a disk fails: ") || strings.Contains(out, "if a drive fails") {
		t.Errorf("status does not tell the bucket from the disks:\n%s", out)
	}

	// A full bucket is the limit, whatever is left on the disk.
	r.run("drive", "set", "disk", "--reserve", "8180MiB")
	r.run("drive", "set", "cloud", "--quota", "2MiB")
	r.see("Drive cloud has a quota of 2")
	if out := r.run("status"); !strings.Contains(out, "Raise the quota with 'strake drive set cloud") || strings.Contains(out, "--reserve") {
		t.Errorf("the advice does not make room in the bucket:\n%s", out)
	}
	r.run("drive", "set", "disk", "--reserve", "1GiB")
	r.run("drive", "set", "cloud", "--quota", "0")
	r.lacks("Needs attention")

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
