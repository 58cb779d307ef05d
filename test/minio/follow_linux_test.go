package minio

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// proxy serves MinIO as nginx does, under its own name. It forbids the paths with a prefix.
func (w *world) proxy(forbidden string) string {
	u, err := url.Parse(oldURL)
	w.must(u, err)
	p := httputil.NewSingleHostReverseProxy(u)
	p.ModifyResponse = func(r *http.Response) error { r.Header.Set("Server", "nginx"); return nil }
	s := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, forbidden) {
			http.Error(out, "<html>403 Forbidden</html>", http.StatusForbidden)
			return
		}
		p.ServeHTTP(out, r)
	}))
	w.Cleanup(s.Close)
	return s.URL
}

// takeAway removes rights, settings and a bucket at MinIO between two runs.
func (w *world) takeAway() {
	const migrate = "strake migrate s3:// --alias old --iam old-iam-info.zip"
	names := []string{"disabled", "deleted", "detached"}
	export := func() {
		w.must(nil, os.Remove(filepath.Join(w.dir, "old-iam-info.zip")))
		w.run("mc admin cluster iam export old")
	}
	for _, name := range names {
		w.run("mc admin user add old "+name+" secret-key", "mc admin policy attach old read-plain --user "+name)
		w.Setenv("MC_HOST_"+name, "http://"+name+":secret-key@127.0.0.1:7421")
	}
	w.run("mc mb old/withdrawn old/limited", "mc anonymous set download old/withdrawn", "mc quota set old/limited --size 1MiB", "mc encrypt set sse-s3 old/limited")
	w.put("withdrawn", "a", "text")
	export()
	w.run(migrate, "mc cat disabled/plain/described deleted/plain/described detached/plain/described")
	w.must(nil, status(newURL+"/withdrawn/a"))

	w.run("mc admin user disable old disabled", "mc admin user remove old deleted", "mc admin policy detach old read-plain --user detached",
		"mc rb --force old/withdrawn", "mc quota clear old/limited", "mc encrypt clear old/limited", "strake user set bob --policy readonly")
	w.put("limited", "large", strings.Repeat("x", 2<<20))
	export()
	if out := w.fails(migrate); !strings.Contains(out, "--replace") || !strings.Contains(out, "0 failed") {
		w.Errorf("only bob, who was changed in Strake, should be left out:\n%s", out)
	}
	for _, name := range names {
		w.fails("mc cat " + name + "/plain/described")
	}
	w.fails("mc encrypt info ann/limited")
	if status(newURL+"/withdrawn/a") == nil {
		w.Error("the deleted bucket is public")
	}
	w.run(migrate + " --replace")

	out, _ := w.command("strake migrate s3:// --alias old --verify --json").Output() // it fails
	type finding struct {
		Bucket, Kind string
		Failed       bool
	}
	var report struct {
		Erasable *bool `json:"source_can_be_erased"`
		Findings []finding
	}
	w.must(nil, json.NewDecoder(strings.NewReader(string(out))).Decode(&report))
	if report.Erasable == nil || *report.Erasable || !slices.Contains(report.Findings, finding{"withdrawn", "deleted_at_source", true}) {
		w.Errorf("the verdict with a deleted bucket:\n%s", out)
	}
	w.says(migrate+" --delete --verify", "deleted 1", ": the source can be erased")
	w.fails("strake ls /withdrawn")
	w.says("strake trash list", "/withdrawn")

	w.run("mc admin user svcacct add old root --access-key of-root --secret-key secret-key")
	w.Setenv("MC_HOST_root", "http://of-root:secret-key@127.0.0.1:7421")
	export()
	w.run(migrate+" --root-user root", "mc cat root/plain/described", "mc admin user svcacct remove old of-root")
	export()
	w.run(migrate + " --root-user root")
	w.fails("mc cat root/plain/described")

	w.run("mc mb old/proxied old/blocked", "mc quota set old/proxied --size 2GiB")
	w.says("strake migrate s3://proxied --from "+w.proxy("/nothing"), "MinIO hides")
	w.says("strake quota show /proxied", "2.0 GiB")
	w.says("strake migrate s3://blocked --from "+w.proxy("/minio/"), "MinIO hides", "quotas are not read")
	w.killRun()
}

// secondServer migrates another MinIO at the address of the first, with the same root user. goOn then needs the users and
// policies of the first.
func (w *world) secondServer() {
	const migrate = "strake migrate s3:// --alias old --iam old-iam-info.zip"
	minio := harness.Start(w.T, w.command("minio server --address 127.0.0.1:9000 second"))
	defer minio.Kill()
	w.must(nil, minio.Await(func() error { return status(oldURL + "/minio/health/cluster") }))
	w.Setenv("MC_HOST_second", "http://second:secret-key@127.0.0.1:7421")
	w.run("mc mb old/second", "mc admin user add old second secret-key", "mc admin policy attach old readwrite --user second",
		"rm old-iam-info.zip", "mc admin cluster iam export old")
	w.says(migrate, "another server at this address")
	w.run("mc ls second/second", "mc admin user remove old second", "rm old-iam-info.zip", "mc admin cluster iam export old", migrate)
	w.fails("mc ls second/second")
}

// killRun kills a run that waits for its source, and looks at the key that it leaves.
func (w *world) killRun() {
	silent := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/" {
			<-r.Context().Done()
		}
		fmt.Fprint(out, "<ListAllMyBucketsResult><Buckets><Bucket><Name>slow</Name></Bucket></Buckets></ListAllMyBucketsResult>")
	}))
	defer silent.Close()
	run := harness.Start(w.T, w.command("strake migrate s3:// --from "+silent.URL))
	defer run.Kill()
	var keys api.AccessKeys
	at := -1
	harness.Until(w.T, "the run has a key", func() bool {
		w.must(nil, json.Unmarshal([]byte(w.run("strake access-key list --json")), &keys))
		at = slices.IndexFunc(keys.Keys, func(k api.AccessKey) bool { return k.Note == "strake migrate" })
		return at >= 0
	})
	if left := time.Until(keys.Keys[at].Expires); left <= 0 || left > 15*time.Minute {
		w.Errorf("the key of a killed run works for %v", left)
	}
}

// hiddenKeys copies keys that MinIO leaves out of an ordinary listing.
func (w *world) hiddenKeys() {
	const migrate = "strake migrate s3://hidden s3://hidden-versions --alias old"
	below := []string{"h/.dot", "h/k", "h/xa", "h/xl.n", "h/z/1", "h/ü"}
	w.run("mc mb old/hidden old/hidden-versions", "mc version enable old/hidden-versions")
	for _, bucket := range []string{"hidden", "hidden-versions"} {
		for _, key := range append([]string{"h", "h-", "x/y"}, below...) {
			w.put(bucket, key, key)
		}
		w.put(bucket, "h/", "")
	}
	w.says(migrate+" --verify", "MinIO hides a key a/b", "copied 20 versions", "verified 20", "But first copy any key a/b")
	w.says(migrate, "20 unchanged")
	for _, key := range below {
		w.says("mc cat ann/hidden/"+key+" ann/hidden-versions/"+key, key+key)
	}
	for _, bucket := range []string{"hidden", "hidden-versions"} {
		w.put(bucket, "x/y", "changed")
		w.put(bucket, "x", "hides x/y")
	}
	if out := w.fails(migrate + " --verify"); !strings.Contains(out, "error: hidden-versions/x/y") || !strings.Contains(out, "Do not erase the source") {
		w.Errorf("a hidden key that cannot be compared:\n%s", out)
	}
	w.says("mc cat ann/hidden/x/y", "changed")
}
