package daemon

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/textproto"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/harness"
)

const (
	setSchedule    = "POST /v1/admin/snapshots/schedules"
	deleteSnapshot = "POST /v1/admin/snapshots/delete"
)

// onSocket makes a request as 'strake' on the server does.
func onSocket[T any](f *family, request string, req any) T {
	f.t.Helper()
	method, path, _ := strings.Cut(request, " ")
	v, err := client.Call[T](f.t.Context(), client.Dial("", "", f.s.cfg.Data.Dir), method, path, req)
	f.must(err)
	return v
}

func (f *family) snapshots() (names []string) {
	f.t.Helper()
	for _, s := range answer[api.Snapshots](f, "", "GET /v1/admin/snapshots", "").Snapshots {
		if !s.Deleting {
			names = append(names, s.Name)
		}
	}
	return names
}

func TestNoDeviceEndsProtectedSnapshots(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	laptop := f.pair("", "admin", "laptop")
	f.as("", 200, "24 hourly", "POST /v1/admin/setup/copies", `{"id": "recommended"}`)
	first := f.snapshots()[0]
	named := fmt.Sprintf(`{"name": %q}`, first)
	f.as(laptop, 200, "", "POST /v1/admin/volumes", `{"name": "photos"}`)
	f.as(laptop, 200, "", setSchedule, `{"volume": "photos", "daily": 3, "protected": true, "gives_way": false}`)

	f.as("", 200, "", "POST /v1/admin/people", `{"name": "eve", "password": "eve's password", "admin": true}`)
	key := answer[api.AccessKey](f, laptop, "POST /v1/admin/access-keys", `{"user": "admin"}`)
	made := key.ID + ":" + key.Secret
	for _, who := range []string{laptop, made, "eve", ""} {
		f.as(who, 403, "protected", deleteSnapshot, named)
		for _, less := range []string{`"hourly": 23`, `"hourly": 0, "daily": 0, "weekly": 0`, `"protected": false`, `"volume": "photos", "gives_way": true`} {
			f.as(who, 403, "protected", setSchedule, "{"+less+"}")
		}
		f.as(who, 403, "protected", "POST /v1/admin/snapshots", fmt.Sprintf(`{"name": %q}`, policy.SlotName(time.Now().Add(time.Hour).Truncate(time.Hour))))
		f.as(who, 403, "protected", "POST /v1/admin/volumes/delete", `{"name": "photos", "confirm": "photos"}`)
	}
	for _, route := range []string{"admin/drives/remove", "cluster/remove", "cluster/invite", "admin/replicas", "admin/volumes/move",
		"admin/keys/passwd", "admin/keys/protect", "admin/keys/wrap", "admin/keys/unwrap", "admin/kits/revoke",
		"admin/drives", "admin/drives/replace", "admin/setup/disks", "admin/setup/bucket", "admin/people", "admin/users/import", "admin/config"} {
		f.as(laptop, 403, "paired device", "POST /v1/"+route, "{}")
		f.as(made, 403, "paired device", "POST /v1/"+route, "{}")
	}
	// A device cannot give itself a password with which to do all that. People still change their own.
	f.as(laptop, 403, "paired device", "POST /v1/password", `{"user": "eve", "password": "the laptop's choice"}`)
	f.as(f.pair("", "ben", "ben's laptop"), 200, "", "POST /v1/password", `{"old": "ben's password", "password": "ben's next password"}`)
	f.as("eve", 404, "", "POST /v1/admin/drives/remove", `{"name": "none"}`)
	f.as(laptop, 403, "", "DELETE /v1/files/.strake/snapshots/"+first, "")

	// A site replica gives up the snapshot that it has named as its base.
	f.as(laptop, 200, first, "POST /v1/replication/begin", fmt.Sprintf(`{"as": "far", "have": [%q]}`, first))
	f.as(laptop, 200, "", "POST /v1/replication/begin", `{"as": "far"}`)
	if !slices.Contains(f.snapshots(), first) {
		t.Fatal("a replica has deleted the snapshot")
	}

	f.as(laptop, 200, "", setSchedule, `{"monthly": 6}`)
	f.as(laptop, 200, "", "POST /v1/admin/snapshots", `{"name": "mine"}`)
	f.as(laptop, 200, "", deleteSnapshot, `{"name": "mine"}`)
	onSocket[api.Empty](f, deleteSnapshot, api.SnapshotReq{Name: first})
	onSocket[api.Schedule](f, setSchedule, api.ScheduleSet{Protected: new(false)})
	f.as(laptop, 200, "", setSchedule, `{"hourly": 1}`)
}

func TestSnapshotsGiveWay(t *testing.T) {
	t.Parallel()
	cfg := config.Default()
	cfg.Data.Dir, cfg.Rest.Listen, cfg.S3.Listen, cfg.WebDAV.Listen = t.TempDir(), "127.0.0.1:0", "off", "off"
	cfg.GC.Delay, cfg.GC.Interval, cfg.Volume.Policy = time.Millisecond, 50*time.Millisecond, "trash=off"
	f := &family{server: serving(t, cfg)}
	f.tokenRig = &tokenRig{t, f.server.server}
	f.boss = f.token("boss", "admin")
	v, err := f.s.store.Volumes.Get("")
	f.must(err)
	content := make([]byte, 1<<20)
	for day := -9; day <= 0; day++ { // each day's snapshot alone holds that day's file
		_, _ = rand.Read(content)
		if status, text := f.ask(f.boss, "PUT", f.s.restURL()+"/v1/files/f", string(content)); status/100 != 2 {
			t.Fatal(text)
		}
		if day < 0 {
			_, err = v.Local.CreateSnapshot(t.Context(), volumes.Admin, vfs.Snapshot{Name: policy.SlotName(time.Now().AddDate(0, 0, day).Truncate(time.Hour)), Auto: true})
			f.must(err)
		}
	}
	f.as("", 200, "", "POST /v1/admin/setup/snapshots", "")
	f.as("", 200, "", "POST /v1/admin/flush", "")
	all := f.snapshots()
	if len(all) != 10 {
		t.Fatalf("with enough space, the snapshots are %q", all)
	}

	// What another tier holds does not make this one look full.
	f.as("", 200, "", "POST /v1/admin/drives", fmt.Sprintf(`{"name": "attic", "path": %q, "tier": "cold"}`, t.TempDir()))
	f.as("", 200, "", "POST /v1/admin/volumes", `{"name": "archive", "policy": "copies=cold:1"}`)
	large := make([]byte, 64<<20)
	_, _ = rand.Read(large)
	if status, text := f.ask(f.boss, "PUT", f.s.restURL()+"/v1/files/f?volume=archive", string(large)); status/100 != 2 {
		t.Fatal(text)
	}
	quiesce(t, f.s.stack)
	if s, err := v.Local.Snapshot(t.Context(), all[0]); err != nil || s.Held < 1<<20 {
		t.Fatalf("the oldest snapshot holds %d bytes, want its file: %v", s.Held, err)
	}
	f.as("", 200, "", "POST /v1/admin/drives/set", fmt.Sprintf(`{"name": "main", "quota": %d}`, 15<<20))
	f.as("", 200, "", setSchedule, "{}")
	if left := f.snapshots(); left[0] != all[0] {
		t.Fatalf("with a third of the drive free, %q are left of %q", left, all)
	}

	for i, status := 0, 200; status/100 == 2; i++ { // until the drive is full
		_, _ = rand.Read(content)
		status, _ = f.ask(f.boss, "PUT", fmt.Sprint(f.s.restURL(), "/v1/files/", i), string(content[:512<<10]))
	}
	f.as("", 200, "", "POST /v1/admin/drives/set", `{"name": "main", "quota": 14000000}`)
	harness.Eventually(t, "only the kept snapshots hold space", func() error {
		f.as("", 200, "", setSchedule, "{}") // runs a round at once
		left := f.snapshots()
		const kept = 8 // a week, and the one that fits in the floor, a tenth of the quota
		if len(left) < kept || !slices.Contains(all, left[0]) || !slices.Equal(left[:kept], all[slices.Index(all, left[0]):][:kept]) {
			t.Fatalf("of %q, %q are left: want the newest, and at least %d", all, left, kept)
		}
		status := strings.Join(answer[api.Status](f, "", "GET /v1/status", "").Problems, "\n")
		if !strings.Contains(status, "They are not deleted for space") || !strings.Contains(status, "deleted early: 2 with") {
			return fmt.Errorf("%q are left, and the problems are %s", left, status)
		}
		return nil
	})
}

// mailServer takes messages from the user ann with the password "secret", and returns its address.
func mailServer(t *testing.T, got chan<- string) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	serve := func(c *textproto.Conn) {
		defer c.Close()
		for reply := "220 mock"; c.PrintfLine("%s", reply) == nil; {
			line, err := c.ReadLine()
			switch verb, _, _ := strings.Cut(line, " "); {
			case err != nil:
				return
			case verb == "EHLO":
				reply = "250-mock\r\n250 AUTH PLAIN"
			case line == "AUTH PLAIN "+base64.StdEncoding.EncodeToString([]byte("\x00ann\x00secret")):
				reply = "235 ok"
			case verb == "AUTH":
				reply = "535 wrong password"
			case verb == "DATA":
				_ = c.PrintfLine("354 go on")
				text, _ := c.ReadDotBytes()
				got <- string(text)
			case verb == "QUIT":
				reply = "221 bye"
			default:
				reply = "250 ok"
			}
		}
	}
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go serve(textproto.NewConn(c))
		}
	}()
	return l.Addr().String()
}

func TestAlertsAreTestedAndKept(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	got := make(chan string, 100)
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/topic" {
			http.NotFound(w, r)
			return
		}
		text, _ := io.ReadAll(r.Body)
		got <- string(text)
	}))
	defer hook.Close()
	const add = "POST /v1/admin/setup/alerts"
	mail := `{"email": "ann@example.org", "smtp_server": "smtp://` + mailServer(t, got) + `", "smtp_user": "ann", "smtp_password": %q}`
	f.as("", 400, "404", add, `{"url": "`+hook.URL+`/typo"}`)
	f.as("", 400, "wrong password", add, fmt.Sprintf(mail, "typo"))
	f.as("", 400, "https://", add, `{"url": "ftp://ntfy.example/topic"}`)
	f.as("", 200, "No alerts are set up", "GET /v1/status", "")

	f.as("", 200, "", add, `{"url": "`+hook.URL+`/topic"}`)
	f.as("", 200, "", add, fmt.Sprintf(mail, "secret"))
	f.as("", 200, "ann@example.org no longer gets any", add, strings.Replace(fmt.Sprintf(mail, "secret"), "ann@", "ben@", 1))
	f.as("", 200, "127.0.0.1 no longer gets any", add, `{"url": "`+hook.URL+`/topic?other"}`)
	f.lacks(f.as("", 200, "", "GET /v1/status", ""), "No alerts")
	f.lacks(f.as("", 200, "notify.email.password", "GET /v1/admin/config", ""), `"value":"secret"`, "/topic")
	f.as("", 200, `[{"name":"e-mail"},{"name":"127.0.0.1"}]`, "POST /v1/admin/notices/test", "")
	for range 6 {
		if text := <-got; !strings.Contains(text, "This is a test") {
			t.Errorf("the message is %q", text)
		}
	}
}

func TestFamilyFolder(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	f.as("", 200, "/family", "POST /v1/admin/setup/family", "")
	f.as("", 200, "", "POST /v1/admin/people", `{"name": "abe", "password": "abe's password"}`)
	f.as("anna", 201, "", "PUT /v1/files/family/list", "milk")
	f.as("abe", 200, "milk", "GET /v1/files/family/list", "")
	f.as("abe", 204, "", "DELETE /family/list", "")
	f.as("", 200, `"people":["anna","ben","abe"]`, "GET /v1/admin/setup", "")
	f.share("", 200, "/family", `"everybody": true`, api.FolderNone)
	f.as("", 200, `"note":""`, "POST /v1/admin/setup/family", "")
	f.as("abe", 403, "", "PUT /v1/files/family/list", "milk")

	const create = `{"path": %q, "user": %q, "access": "write", "create": true}`
	f.as("anna", 200, "", "POST /v1/folders", fmt.Sprintf(create, "/home/anna/trip", "ben"))
	f.as("ben", 201, "", "PUT /v1/files/home/anna/trip/plan", "x")
	f.as("anna", 403, "", "POST /v1/folders", fmt.Sprintf(create, "/home/ben/trip", "abe"))
	f.as("", 404, "nobody named", "POST /v1/folders", fmt.Sprintf(create, "/trip", "nobody"))
	f.as("", 404, "no folder /typo", "POST /v1/folders", fmt.Sprintf(create, "/typo/trip", "ben"))
	f.as("", 404, "", "GET /v1/files/trip", "")

	// A folder of that name may be private.
	f = newFamily(t)
	f.as("", 201, "", "PUT /v1/files/family/will", "x")
	f.as("", 200, "exists already", "POST /v1/admin/setup/family", "")
	f.as("ben", 403, "", "GET /v1/files/family/will", "")
}
