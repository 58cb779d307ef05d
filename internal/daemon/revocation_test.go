package daemon

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"encoding/xml"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/s3sign"
)

// revokeRig is a server with all HTTP doors, and a token of its administrator.
type revokeRig struct {
	*tokenRig
	rest, dav, s3, admin string
}

func newRevokeRig(t *testing.T) *revokeRig {
	cfg := config.Default()
	cfg.Data.Dir, cfg.Rest.Listen, cfg.S3.Listen, cfg.WebDAV.Listen = t.TempDir(), "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	run := serving(t, cfg)
	r := &revokeRig{tokenRig: &tokenRig{t, run.server}, rest: run.restURL()}
	r.dav, _, _ = strings.Cut(run.said["webdav"], "/ ")
	r.s3, _, _ = strings.Cut(run.said["s3"], " ")
	r.s3, r.admin = strings.TrimSuffix(r.s3, "/"), r.token("operator", "admin")
	return r
}

// command makes an administrative call with a token.
func command[Resp, Req any](r *revokeRig, token, path string, req Req) Resp {
	r.t.Helper()
	resp, err := client.Call[Resp](r.t.Context(), client.Dial(r.rest, token, ""), http.MethodPost, "/v1/admin/"+path, req)
	r.must(err)
	return resp
}

func (r *revokeRig) put(path, text string) {
	r.t.Helper()
	if status, answer := r.ask(r.admin, "PUT", r.rest+"/v1/files"+path, text); status/100 != 2 {
		r.t.Fatalf("PUT %s: %d %s", path, status, answer)
	}
}

func (r *revokeRig) dav2xx(method, path string, headers ...string) {
	r.t.Helper()
	if status, answer := r.ask(r.admin, method, r.dav+path, "", headers...); status/100 != 2 {
		r.t.Fatalf("%s %s: %d %s", method, path, status, answer)
	}
}

// bigFile is more than the buffers of a connection take.
func bigFile() string {
	b := make([]byte, 24<<20)
	rand.Read(b)
	return string(b)
}

// open begins a download or stream, and reads none of it. header is as in "Cookie: a=b", or empty.
func (r *revokeRig) open(url, header string) io.Reader {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), time.Minute)
	r.t.Cleanup(cancel)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	r.must(err)
	if name, value, ok := strings.Cut(header, ": "); ok {
		req.Header.Set(name, value)
	}
	resp, err := http.DefaultClient.Do(req)
	r.must(err)
	if resp.StatusCode != http.StatusOK {
		r.t.Fatalf("GET %s: %s", url, resp.Status)
	}
	return resp.Body
}

// broken checks that the server has broken each response off.
func (r *revokeRig) broken(bodies map[string]io.Reader) {
	r.t.Helper()
	for name, body := range bodies {
		if n, err := io.Copy(io.Discard, body); err == nil || strings.Contains(err.Error(), "deadline") {
			r.t.Errorf("%s went on: %d bytes, %v", name, n, err)
		}
	}
}

// signIn is the cookie header of a console session.
func (r *revokeRig) signIn(credentials string) string {
	r.t.Helper()
	resp, err := http.Post(r.rest+"/console/session", "application/json", strings.NewReader(credentials))
	r.must(err)
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		r.t.Fatalf("sign in: %s", resp.Status)
	}
	return "Cookie: " + resp.Cookies()[0].Name + "=" + resp.Cookies()[0].Value
}

func (r *revokeRig) status(want int, url string, headers ...string) {
	r.t.Helper()
	if got, text := r.ask("", http.MethodGet, url, "", headers...); got != want {
		r.t.Errorf("GET %s: %d %.200s; want %d", url, got, text, want)
	}
}

func (r *revokeRig) s3Client(id, secret, session string) *s3.Client {
	return s3.New(s3.Options{
		BaseEndpoint: &r.s3, UsePathStyle: true, Region: "us-east-1", RetryMaxAttempts: 1,
		Credentials: credentials.NewStaticCredentialsProvider(id, secret, session),
	})
}

func (r *revokeRig) presign(c *s3.Client, bucket, key string) string {
	r.t.Helper()
	req, err := s3.NewPresignClient(c).PresignGetObject(r.t.Context(), &s3.GetObjectInput{Bucket: &bucket, Key: &key})
	r.must(err)
	return req.URL
}

func TestTokenDeleteEndsEverything(t *testing.T) {
	t.Parallel()
	r := newRevokeRig(t)
	r.put("/big", bigFile())
	token := r.token("laptop", "admin")
	bearer, cookie := "Authorization: Bearer "+token, r.signIn(`{"token":"`+token+`"}`)
	link := r.rest + command[api.Share](r, token, "shares", api.ShareCreate{Path: "/big", Expires: time.Now().Add(time.Hour)}).Link
	const lock = `<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>`
	r.want(http.StatusCreated, "", token, "LOCK", r.dav+"/locked", lock)

	body, feed := io.Pipe()
	upload, err := http.NewRequestWithContext(t.Context(), http.MethodPut, r.rest+"/v1/files/upload", body)
	r.must(err)
	upload.Header.Set("Authorization", "Bearer "+token)
	upload.Header.Set("Expect", "100-continue") // so the write below returns after the server began to read
	uploaded := make(chan bool, 1)
	go func() {
		resp, err := (&http.Transport{ExpectContinueTimeout: time.Minute, DisableKeepAlives: true}).RoundTrip(upload)
		uploaded <- err == nil && resp.StatusCode/100 == 2
	}()
	_, err = feed.Write([]byte("the first part"))
	r.must(err)
	running := map[string]io.Reader{
		"REST download": r.open(r.rest+"/v1/files/big", bearer), "WebDAV download": r.open(r.dav+"/big", bearer),
		"events": r.open(r.rest+"/v1/events", bearer), "events of the console": r.open(r.rest+"/v1/events", cookie),
		"trace": r.open(r.rest+"/v1/admin/trace", bearer), "link": r.open(link, ""),
	}
	stays := r.open(r.rest+"/v1/files/big", "Authorization: Bearer "+r.admin)

	command[api.Empty](r, token, "tokens/delete", api.Named{Name: "laptop"}) // by itself, and still answered
	r.token("laptop", "admin")
	r.must(feed.Close())
	if <-uploaded {
		t.Error("the upload was accepted")
	}
	r.broken(running)
	r.want(http.StatusNotFound, "", r.admin, "GET", r.rest+"/v1/files/upload", "")
	r.status(http.StatusUnauthorized, r.rest+"/v1/files/big", bearer)
	r.status(http.StatusUnauthorized, r.rest+"/v1/files/big", cookie)
	r.status(http.StatusNotFound, link)
	r.dav2xx("PUT", "/locked")
	if _, err := io.Copy(io.Discard, stays); err != nil {
		t.Errorf("the download of another token: %v", err)
	}
}

// temporary are credentials of the Security Token Service for a key.
func (r *revokeRig) temporary(id, secret string) *s3.Client {
	r.t.Helper()
	const form = "Action=GetSessionToken"
	req, err := http.NewRequestWithContext(r.t.Context(), http.MethodPost, r.s3+"/", strings.NewReader(form))
	r.must(err)
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.must(s3sign.Signer{ID: id, Secret: secret}.STS(req, form))
	resp, err := http.DefaultClient.Do(req)
	r.must(err)
	defer resp.Body.Close()
	var out struct {
		ID     string `xml:"GetSessionTokenResult>Credentials>AccessKeyId"`
		Secret string `xml:"GetSessionTokenResult>Credentials>SecretAccessKey"`
		Token  string `xml:"GetSessionTokenResult>Credentials>SessionToken"`
	}
	r.must(xml.NewDecoder(resp.Body).Decode(&out))
	return r.s3Client(out.ID, out.Secret, out.Token)
}

func TestKeyAndPolicyChangesEndTransfers(t *testing.T) {
	t.Parallel()
	r := newRevokeRig(t)
	r.dav2xx("MKCOL", "/box")
	r.put("/box/big", bigFile())
	key := api.AccessKeyCreate{User: "ann", ID: "laptop", Secret: "always the same"}
	other := command[api.UserCreated](r, r.admin, "users", api.UserCreate{Name: "ann", Policies: []string{"readwrite"}}).Key
	command[api.AccessKey](r, r.admin, "access-keys", key)
	basic := func(id, secret string) string {
		return "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte(id+":"+secret))
	}
	presigned, temporary := r.presign(r.s3Client(key.ID, key.Secret, ""), "box", "big"), r.presign(r.temporary(key.ID, key.Secret), "box", "big")
	cookie := r.signIn(`{"user":"laptop","password":"always the same"}`)
	running := map[string]io.Reader{
		"presigned URL": r.open(presigned, ""), "temporary credentials": r.open(temporary, ""),
		"WebDAV": r.open(r.dav+"/box/big", basic(key.ID, key.Secret)), "console": r.open(r.rest+"/v1/files/box/big", cookie),
	}
	ofOther := r.presign(r.temporary(other.ID, other.Secret), "box", "big")

	command[api.Empty](r, r.admin, "access-keys/delete", api.Named{Name: key.ID})
	command[api.AccessKey](r, r.admin, "access-keys", key)
	r.broken(running)
	r.status(http.StatusForbidden, presigned)
	r.status(http.StatusBadRequest, temporary)
	r.status(http.StatusUnauthorized, r.rest+"/v1/files/box/big", cookie)

	running = map[string]io.Reader{
		"S3 with the new key": r.open(r.presign(r.s3Client(key.ID, key.Secret, ""), "box", "big"), ""),
		"S3 with the other":   r.open(ofOther, ""), "WebDAV": r.open(r.dav+"/box/big", basic(other.ID, other.Secret)),
	}
	command[api.User](r, r.admin, "users/set", api.UserSet{Name: "ann", Policies: []string{"writeonly"}, RemovePolicies: []string{"readwrite"}})
	r.broken(running)
}

func TestNewUserOfOldName(t *testing.T) {
	t.Parallel()
	r, ctx := newRevokeRig(t), t.Context()
	user := func(name string) *s3.Client {
		k := command[api.UserCreated](r, r.admin, "users", api.UserCreate{Name: name, Policies: []string{"ownbuckets"}}).Key
		return r.s3Client(k.ID, k.Secret, "")
	}
	ann, bob := user("ann"), user("bob")
	for name, owner := range map[string]*s3.Client{"owned": ann, "granted": bob, "named": bob} {
		_, err := owner.CreateBucket(ctx, &s3.CreateBucketInput{Bucket: &name})
		r.must(err)
	}
	hers, err := ann.ListBuckets(ctx, nil)
	r.must(err)
	_, err = bob.PutBucketAcl(ctx, &s3.PutBucketAclInput{Bucket: aws.String("granted"), GrantRead: aws.String("id=" + *hers.Owner.ID)})
	r.must(err)
	policy := &s3.PutBucketPolicyInput{Bucket: aws.String("named"), Policy: aws.String(
		`{"Statement":{"Effect":"Allow","Principal":{"AWS":"arn:aws:iam:::user/ann"},"Action":"s3:ListBucket","Resource":"arn:aws:s3:::named"}}`)}
	_, err = bob.PutBucketPolicy(ctx, policy)
	r.must(err)
	lists := func(want bool, buckets ...string) {
		t.Helper()
		for _, name := range buckets {
			if _, err := ann.ListObjectsV2(ctx, &s3.ListObjectsV2Input{Bucket: &name}); (err == nil) != want {
				t.Errorf("list %s: %v; want allowed = %v", name, err, want)
			}
		}
	}
	lists(true, "owned", "granted", "named")

	command[api.Empty](r, r.admin, "users/delete", api.Named{Name: "ann"})
	ann = user("ann")
	lists(false, "owned", "granted", "named")
	_, err = bob.PutBucketPolicy(ctx, policy)
	r.must(err)
	_, err = ann.CreateBucket(ctx, &s3.CreateBucketInput{Bucket: aws.String("fresh")})
	r.must(err)
	lists(true, "named", "fresh")

	// An earlier release deleted users without a record of it.
	r.must(r.s.store.Meta.ChangeSettings(ctx, map[string][]byte{"iam/user/bob": nil}))
	r.must(r.s.store.Users.Reload(ctx))
	ann = user("bob")
	lists(false, "granted")
}

func TestTokenOfOneDirectory(t *testing.T) {
	t.Parallel()
	r := newRevokeRig(t)
	r.dav2xx("MKCOL", "/scans")
	r.put("/private", "secret")
	token := command[api.Token](r, r.admin, "tokens", api.TokenCreate{Name: "scanner", Role: "write", Path: "/scans"}).Secret
	r.want(http.StatusBadRequest, "cannot administer", r.admin, "POST", r.rest+"/v1/admin/tokens", `{"name":"x","role":"admin","path":"/scans"}`)
	rec, _ := r.s.store.Tokens.Find(token)
	hashed := token // as by a release that knows no directories
	if len(rec.Volumes) > 0 {
		hashed = "for single volumes: " + token
	}
	if old := sha256.Sum256([]byte(hashed)); bytes.Equal(rec.Hash, old[:]) {
		t.Error("a release that ignores the directory finds the token")
	}
	events := bufio.NewScanner(r.open(r.rest+"/v1/events", "Authorization: Bearer "+token))
	r.put("/unseen", "secret")
	r.dav2xx("MOVE", "/private", "Destination: /scans/came")
	r.dav2xx("MOVE", "/scans/came", "Destination: /went")
	r.want(http.StatusCreated, "", token, "PUT", r.rest+"/v1/files/scans/last", "page")
	var seen []string
	for events.Scan() {
		var e api.Event
		if data, ok := strings.CutPrefix(events.Text(), "data: "); ok {
			r.must(json.Unmarshal([]byte(data), &e))
		}
		if e.Name == "last" {
			break
		}
		if e.Name != "" && !strings.HasPrefix(e.Name, fsapi.TempPrefix) {
			seen = append(seen, e.Kind+" "+e.From+e.Name)
		}
	}
	if got := strings.Join(seen, ", "); got != "create came, remove came" {
		t.Errorf("events: %s", got)
	}
	for _, url := range []string{r.rest + "/v1/files/went", r.dav + "/went", r.rest + "/v1/admin/trash", r.rest + "/v1/admin/snapshots"} {
		r.want(http.StatusForbidden, "", token, http.MethodGet, url, "")
	}

	r.dav2xx("MOVE", "/scans", "Destination: /archive")
	r.dav2xx("MKCOL", "/scans")
	r.want(http.StatusOK, "page", token, "GET", r.rest+"/v1/files/archive/last", "")
	r.want(http.StatusForbidden, "", token, "PUT", r.rest+"/v1/files/scans/new", "page")
	r.want(http.StatusOK, `"path":"/archive"`, r.admin, "GET", r.rest+"/v1/admin/tokens", "")
	r.dav2xx("DELETE", "/archive")
	r.want(http.StatusOK, `"path_deleted":true`, r.admin, "GET", r.rest+"/v1/admin/tokens", "")
}

func TestRevocationReachesReadOnlyServer(t *testing.T) {
	harness.Slow(t)
	t.Parallel()
	dir := t.TempDir()
	bucket, password := filepath.Join(dir, "bucket"), filepath.Join(dir, "password")
	if err := errors.Join(os.Mkdir(bucket, 0o700), os.WriteFile(password, []byte("a test's password"), 0o600)); err != nil {
		t.Fatal(err)
	}
	start := func(readOnly bool) *revokeRig {
		cfg := config.Default()
		cfg.Data.Dir, cfg.Data.PasswordFile, cfg.Rest.Listen, cfg.S3.Listen, cfg.WebDAV.Listen = t.TempDir(), password, "127.0.0.1:0", "off", "off"
		cfg.Engine.Kind, cfg.Engine.URL, cfg.Engine.ReadOnly = "bucket", "file://"+bucket, readOnly
		run := serving(t, cfg)
		return &revokeRig{tokenRig: &tokenRig{t, run.server}, rest: run.restURL()}
	}
	writer := start(false)
	admin, laptop := writer.token("operator", "admin"), "Authorization: Bearer "+writer.token("laptop", "read")
	reader := start(true)
	events := reader.open(reader.rest+"/v1/events", laptop)
	command[api.Empty](writer, admin, "tokens/delete", api.Named{Name: "laptop"})
	reader.status(http.StatusUnauthorized, reader.rest+"/v1/ls/", laptop)
	reader.broken(map[string]io.Reader{"events": events})

	reader.must(os.Rename(bucket, bucket+".away"))
	defer func() { reader.must(os.Rename(bucket+".away", bucket)) }()
	time.Sleep(access.LeaseWait) // as long as a writer that the reader cannot see would wait
	if status, text := reader.ask(admin, "GET", reader.rest+"/v1/ls/", ""); status < 500 || !strings.Contains(text, "cannot check") {
		t.Errorf("without the bucket: %d %s", status, text)
	}
}
