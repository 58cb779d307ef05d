//go:build linux

package extract

import (
	"errors"
	"net/http"
	"strings"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

// service is an S3 server with a second access key, "reader", that may not write.
type service struct {
	url, env string
	reads    atomic.Int64 // of segments, by reader
	// Once limit is positive, reads beyond it hang until the client has gone.
	limit atomic.Int64
}

const readOnlyKeys = " --access-key reader --secret-key-file secret "

func newService(s *store) *service {
	server, b := servers.S3(s), &service{}
	server.Bucket(s, "bkt")
	endpoint := server.Like(s, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		switch {
		case !strings.Contains(r.Header.Get("Authorization"), "Credential=reader/"):
		case r.Method != http.MethodGet && r.Method != http.MethodHead:
			s.Errorf("extract sent %s %s", r.Method, r.URL)
			w.WriteHeader(http.StatusForbidden)
			return
		case strings.Contains(r.URL.Path, "/"+blob.SegmentPrefix):
			if n, limit := b.reads.Add(1), b.limit.Load(); limit > 0 && n > limit {
				<-r.Context().Done()
				return
			}
		}
		next.ServeHTTP(w, r)
	})
	b.url = "'s3://bkt/p?region=us-east-1&path-style=true&endpoint=" + endpoint + "'"
	b.env = "export AWS_ACCESS_KEY_ID=" + server.AccessKey + " AWS_SECRET_ACCESS_KEY=" + server.SecretKey + ";"
	s.sh("echo secret > secret; ln -s " + server.Dir + "/bkt objects")
	return b
}

func testBucketDrive(s *store) {
	b := newService(s)
	server := harness.Serve(s, s.command(b.env+serve))
	s.sh(`mkdir -p tree/many; head -c 40M /dev/urandom > tree/confidential-name; head -c 6000000 /dev/urandom | split -b 10000 - tree/many/
		$strake drive add cloud ` + b.url + ` --tier cold; $strake policy set / copies=cold:1
		$strake sync tree strake:/tree; $strake gc; $strake kit new --output kit; $strake flush --copies`)
	s.check(server.Stop())
	s.sh("rm -r data")
	const run = "$strake extract kit -V main" + readOnlyKeys

	s.sh(run+"--path /tree/many --to out", `extracted 600 files`)
	if n := b.reads.Swap(0); n == 0 || n > 30 {
		s.Errorf("600 small files took %d requests", n)
	}
	s.sh(run + "--path /tree/confidential-name --to whole")
	whole := b.reads.Swap(0)

	b.limit.Store(whole - 1)
	killed := harness.Start(s, s.command("exec "+run+"--to out"))
	s.check(killed.Await(func() error {
		if b.reads.Load() < whole {
			return errors.New("the last request has not come")
		}
		return nil
	}))
	killed.Kill()
	s.sh("test ! -e out/tree/confidential-name; find tmp -type f -size +10k", `.`)
	s.exits(1, "grep -r -e confidential -e pebble tmp")

	b.limit.Store(0)
	b.reads.Store(0)
	s.sh(run+"--to out", `extracted 1 file .* 600 already there`)
	if n := b.reads.Swap(0); n >= whole {
		s.Errorf("the rest of a file took %d requests, and all of it %d", n, whole)
	}
	s.same("tree", "out/tree")
	s.sh("rmdir tmp; mkdir tmp")

	s.exits(3, "rm -r objects/p/"+blob.SegmentPrefix+";"+run+"--to lost", `main:/tree/confidential-name `, `main:/tree/many/`)
	if n := b.reads.Load(); n > 60 {
		s.Errorf("lost segments took %d requests", n)
	}
}

func testBucketStore(s *store) {
	b := newService(s)
	s.makeTree()
	server := harness.Serve(s, s.command(b.env+serve+"--bucket "+b.url))
	s.sh("$strake sync tree strake:/tree; $strake kit new --output kit; $strake flush")
	s.sh("$strake extract --password-file password --to live --bucket " + b.url + readOnlyKeys)
	s.same("tree", "live/main/tree")
	s.sh("$strake put password /not-fenced; $strake flush")
	s.check(server.Stop())

	before := s.describe("objects/p")
	s.sh("rm -r data; $strake extract - --to out < kit; cmp password out/main/not-fenced")
	s.same("tree", "out/main/tree")
	s.matches(before, "objects/p")
	s.exits(1, "$strake extract --drive "+b.url+readOnlyKeys, `--bucket`)
}

// D34: the metadata in the bucket is newer than its data. Both extract and recover go back to the complete point.
func testBucketStoreBehindDisk(s *store) {
	b := newService(s)
	start := b.env + serve + "--bucket " + b.url
	server := harness.Serve(s, s.command(start))
	s.sh(`head -c 2M /dev/urandom > old; head -c 2M /dev/urandom > new; mkdir disk
		$strake drive set main --tier cold; $strake drive add disk $PWD/disk --no-mirror; $strake policy set / copies=hot:1,cold:1
		$strake put old /thesis; $strake kit new --output kit; $strake flush --copies`)
	s.sh("$strake status --json", `"complete_at"`)
	s.sh("$strake drive set main --state readonly; $strake put new /thesis; $strake flush")
	server.Kill()
	s.sh("rm -r data; tar cf disk.tar disk; rm -r disk")

	s.sh("$strake extract kit --to out; cmp old out/main/thesis", `the newest data had not reached`)
	s.sh("$strake recover kit --yes --server-gone --password-file password", `the newest data had not reached`, `meta restore --undo`)
	server = harness.Serve(s, s.command(start))
	s.sh("$strake cat /thesis | cmp - old")
	s.check(server.Stop())

	s.sh(b.env + "tar xf disk.tar; $strake meta restore --undo --password-file password --bucket " + b.url)
	server = harness.Serve(s, s.command(start))
	s.sh("$strake cat /thesis | cmp - new")

	// A recovery looks for what ack=remote has promised in the drive's log, since the engine may have a later state.
	s.sh("$strake drive set main --state online; $strake policy set / ack=remote; $strake put old /synced")
	server.Kill()
	s.sh(b.env + "$strake extract --password-file password --to log --drive " + strings.Replace(b.url, "?", "/drive?", 1) + "; cmp old log/main/synced")
}
