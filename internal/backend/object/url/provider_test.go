package url_test

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/backend/object/url"
	"github.com/strakefs/strake/test/servers"
)

// tally is a pacer that never waits.
type tally struct{ bytes, oversized atomic.Int64 }

func (*tally) Piece() int { return 16 << 10 }

func (p *tally) Take(_ context.Context, n int64) error {
	if p.bytes.Add(n); n > int64(p.Piece()) {
		p.oversized.Add(1)
	}
	return nil
}

// Every kind of store paces each byte once, also where it reads a body for a checksum and a signature.
func TestBodiesArePaced(t *testing.T) {
	for name, open := range map[string]func(*testing.T) (string, url.Secrets){
		"file": func(t *testing.T) (string, url.Secrets) { return "file://" + t.TempDir(), url.Secrets{} },
		"s3": func(t *testing.T) (string, url.Secrets) {
			srv := servers.S3(t)
			srv.Bucket(t, "bucket")
			return "s3://bucket?region=us-east-1&path-style=true&signed-payload=true&endpoint=" + srv.Endpoint, url.Secrets{AccessKey: srv.AccessKey, SecretKey: srv.SecretKey}
		},
		"gs": func(t *testing.T) (string, url.Secrets) {
			srv := servers.GCS(t)
			srv.Bucket(t, "bucket")
			return "gs://bucket?endpoint=" + srv.Endpoint, url.Secrets{}
		},
		"az": func(t *testing.T) (string, url.Secrets) {
			srv := servers.Azure(t)
			srv.Container(t, "bucket")
			return "az://bucket", url.Secrets{ConnectionString: srv.ConnectionString}
		},
	} {
		t.Run(name, func(t *testing.T) {
			const small, large = 100_000, 5<<20 + 100_000
			ok := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			var up, down tally
			where, secrets := open(t)
			s, err := url.All().Open(t.Context(), where, secrets, provider.Options{PartSize: 5 << 20, Send: &up, Receive: &down})
			ok(err)
			defer s.Close()
			_, err = s.Put(t.Context(), "small", bytes.NewReader(make([]byte, small)), small, object.Condition{})
			ok(err)
			w, err := s.Create(t.Context(), "large", large, object.Condition{})
			ok(err)
			_, err = w.Write(make([]byte, large))
			ok(err)
			_, err = w.Commit(t.Context())
			ok(err)
			_, _, err = s.Get(t.Context(), "small", 0, make([]byte, small))
			ok(err)
			if n := up.bytes.Load(); n < small+large || n > small+large+4096 || s.Requests().Sent != small+large {
				t.Errorf("%d bytes were paced and %d counted, of %d", n, s.Requests().Sent, small+large)
			}
			if down.bytes.Load() != small || up.oversized.Load()+down.oversized.Load() > 0 {
				t.Errorf("%d of %d bytes were paced when read; %d and %d pieces were too large", down.bytes.Load(), small, up.oversized.Load(), down.oversized.Load())
			}
		})
	}
}

func TestKeepsDeleted(t *testing.T) {
	const (
		on      = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
		expires = "<Status>Enabled</Status><NoncurrentVersionExpiration><NoncurrentDays>3</NoncurrentDays></NoncurrentVersionExpiration>"
	)
	rule := func(text string) string {
		return "<LifecycleConfiguration><Rule>" + text + "</Rule></LifecycleConfiguration>"
	}
	google := func(condition string) string {
		return `{"kind":"storage#bucket","versioning":{"enabled":true},"lifecycle":{"rule":[{"action":{"type":"Delete"},"condition":{` + condition + `}}]}}`
	}
	for _, c := range []struct {
		scheme, settings, lifecycle string
		keeps, fails                bool
	}{
		{"s3", "<VersioningConfiguration/>", "", false, false},
		{"s3", "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>", "", false, false},
		{"s3", "AccessDenied", "", false, true},
		{"s3", on, "AccessDenied", false, true},
		{"s3", on, "NoSuchLifecycleConfiguration", true, false},
		{"s3", on, rule(expires), false, false},
		{"s3", on, rule(expires + "<Filter><Prefix>p/seg/</Prefix></Filter>"), false, false},
		{"s3", on, rule(expires + "<Filter><And><Prefix>other/</Prefix></And></Filter>"), true, false},
		{"s3", on, rule(expires + "<Prefix>other/</Prefix>"), true, false},
		{"s3", on, rule(expires + "<Filter><Tag><Key>k</Key><Value>v</Value></Tag></Filter>"), true, false},
		{"s3", on, rule("<Status>Disabled</Status><NoncurrentVersionExpiration/>"), true, false},
		{"s3", on, rule("<Status>Enabled</Status><NoncurrentVersionExpiration><NewerNoncurrentVersions>2</NewerNoncurrentVersions></NoncurrentVersionExpiration>"), true, false},
		{"s3", on, rule("<Status>Enabled</Status><Expiration><Days>3</Days></Expiration>"), true, false},
		{"gs", `{"kind":"storage#bucket"}`, "", false, false},
		{"gs", "AccessDenied", "", false, true},
		{"gs", `{"kind":"storage#bucket","versioning":{"enabled":true}}`, "", true, false},
		{"gs", google(`"daysSinceNoncurrentTime":7`), "", false, false},
		{"gs", google(`"isLive":false,"matchesPrefix":["other/"]`), "", true, false},
		{"gs", google(`"numNewerVersions":2`), "", true, false},
	} {
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			answer := c.settings
			if r.URL.Query().Has("lifecycle") {
				answer = c.lifecycle
			}
			switch answer {
			case "AccessDenied":
				servers.Refuse(w, http.StatusForbidden, answer, "no")
			case "NoSuchLifecycleConfiguration":
				servers.Refuse(w, http.StatusNotFound, answer, "none")
			default:
				_, _ = io.WriteString(w, answer)
			}
		}))
		where := c.scheme + "://bucket/p?endpoint=" + srv.URL
		if c.scheme == "s3" {
			where += "&region=us-east-1&path-style=true"
		}
		s, err := url.All().Open(t.Context(), where, url.Secrets{AccessKey: "key", SecretKey: "secret"}, provider.Options{})
		if err != nil {
			t.Fatal(err)
		}
		if keeps, err := s.(object.Versioned).KeepsDeleted(t.Context(), "seg/"); keeps != c.keeps || (err != nil) != c.fails {
			t.Errorf("%+v: %v, %v", c, keeps, err)
		}
		s.Close()
		srv.Close()
	}
}
