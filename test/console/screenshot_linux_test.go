package console

import (
	"crypto/rand"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/chromedp/chromedp"
	"golang.org/x/sys/unix"
)

var screenshot = flag.String("screenshot", "", "write the README's picture of the console to this file")

// TestScreenshot takes the README's picture: a server with two disks and a bucket, of which one disk has died.
func TestScreenshot(t *testing.T) {
	if *screenshot == "" {
		t.Skip("make screenshot runs it")
	}
	r := newHome(t)
	r.dir = "/mnt" // of this mount namespace; the picture shows the paths
	r.must(unix.Mount("mnt", r.dir, "tmpfs", 0, ""))
	disks, bucket := []string{r.disk("disk1"), r.disk("disk2")}, r.provider()
	r.url = r.server.serve().URL("console")
	r.listen()
	r.walkGuide(signInLink.FindString(r.server.enter("console")), disks, bucket)

	photos := t.TempDir()
	for i := range 24 {
		photo, err := io.ReadAll(io.LimitReader(rand.Reader, 4<<20))
		r.must(err)
		r.must(os.WriteFile(filepath.Join(photos, fmt.Sprintf("%d.jpg", i)), photo, 0o600))
	}
	r.server.enter("put", photos, "/photos")
	r.server.enter("flush", "--copies")
	r.awaitBucket()
	r.askSafety()

	lost, err := filepath.Glob(filepath.Join(disks[1], "*"))
	r.must(err)
	for _, name := range lost {
		r.must(os.RemoveAll(name))
	}
	r.do(chromedp.EmulateViewport(1280, 605), chromedp.Reload())
	r.until(`(text => text.includes('strake drive replace') && text.includes('fewer copies') && text.includes('nothing is lost'))(document.querySelector('main').innerText)`)
	picture, err := chromedp.Run(r.ctx, chromedp.CaptureScreenshot())
	r.must(err)
	r.must(os.WriteFile(*screenshot, picture, 0o644))
}
