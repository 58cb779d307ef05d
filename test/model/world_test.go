//go:build linux

package model

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/servers"
)

// Kinds of store.
const (
	single  = "single"  // one machine with three hot drives and a cold one
	small   = "small"   // the same on disks that a story can fill
	cloud   = "cloud"   // the same as single, but the cold drive is a bucket
	bucket  = "bucket"  // everything is in a bucket, and the data directory is a cache
	cluster = "cluster" // three voters, each with a drive: the first in its data directory
)

// world is the real store of a story, and the model of it.
type world struct {
	*volume      // the current one: that of the running step
	volumes      map[string]*volume
	primary      string // the volume of steps that name none
	furtherGroup uint32 // the second metadata group of a cluster; 0: none
	played       int    // steps that were not skipped

	program   string
	s3Program string
	provider  *servers.Switch // before the S3 server; nil: the store has no bucket
	root      string
	kind      string
	listen    string      // address of the REST and WebDAV doors
	format    int         // data.max_format of all machines
	scene     *scene      // nil: the story has no people
	clients   httpClients // of the scene
	nodes     []*machine
	front     *machine     // the node that mounts and commands use
	turn      atomic.Int64 // of nextNode
	floating  floating
	midway    func() // runs once, between the header and the body of the next HTTP response
	machines  int    // made so far
	userMount *mount
	processes processes
	waiting   waiting
	secrets   secrets
	rebuilt   bool              // the metadata, since the last backup of the data directory
	restored  bool              // a command has restored the metadata, or kept it with --take-over, at some time
	crashed   atomic.Bool       // a server has been killed at some time
	keyFile   string            // opens the keyring; empty: a password does
	backedUp  []drive           // the drives that the backup of the data directory knows, and that were not replaced since
	ranShort  bool              // see forgetTrash
	hasKit    bool              // in the file kitFile
	fresh     int               // contents that freshContent has made
	oldDisk   *drive            // copy of the last disk that a single server lost, and has replaced since
	oldNode   *machine          // the last node that the cluster lost, and has removed since; its disks are in images
	images    map[string]string // directory with an old copy, by mount point of the disk
}

// secrets are what the first start writes to the data directory, and an operator keeps elsewhere.
type secrets struct{ token, keyID, secretKey, password string }

// waiting is what a step waits for, to be reported if it hangs.
type waiting struct{ text atomic.Pointer[string] }

func (w *waiting) String() string {
	if text := w.text.Load(); text != nil {
		return *text
	}
	return ""
}

// nextNode is where the next connection to S3, WebDAV, NFS, 9P or NBD goes: the nodes that run take turns.
func (w *world) nextNode() *machine {
	for range w.nodes {
		if m := w.nodes[int(w.turn.Add(1))%len(w.nodes)]; w.kind == cluster && m.server != nil {
			return m
		}
	}
	return w.front
}

// await waits until ready returns nil. The timeout of the step bounds that.
func (w *world) await(what string, ready func() error) {
	defer w.waiting.text.Store(nil)
	for pause := 5 * time.Millisecond; ; pause = min(pause*3/2, 500*time.Millisecond) {
		err := ready()
		if err == nil {
			return
		}
		text := fmt.Sprintf(": waiting until %s: %v", what, err)
		w.waiting.text.Store(&text)
		time.Sleep(pause)
	}
}

// logs is the last n lines of every log.
func (w *world) logs(n int) (text string) {
	names, _ := filepath.Glob(w.root + "/*.log")
	for _, name := range names {
		if last := tail(name, n); last != "" {
			text += fmt.Sprintf("%s:\n%s\n", filepath.Base(name), last)
		}
	}
	return text
}

func (w *world) driveSize() int {
	if w.kind == small {
		return smallDisk
	}
	return largeDisk
}

func (w *world) dataDiskSize() int {
	if w.kind == small {
		return 4 * smallDisk
	}
	return largeDisk
}

// newDrive makes a drive on a new disk.
func (w *world) newDrive(name, tier string) (drive, error) {
	d := drive{name: name, tier: tier, disk: w.root + "/disk-" + strings.ReplaceAll(name, "/", "-"), bucket: w.kind == cloud && tier == "cold"}
	if d.bucket {
		return d, serveBucket(w, d.disk)
	}
	return d, newDisk(d.disk, w.driveSize())
}

// drives are those of all nodes.
func (w *world) drives() (all []drive) {
	for _, m := range w.nodes {
		all = append(all, m.drives...)
	}
	return all
}

// drivesNamed are the drives in a list such as "a+c".
func (w *world) drivesNamed(names string) []drive {
	return slices.DeleteFunc(w.drives(), func(d drive) bool { return !slices.Contains(strings.Split(names, "+"), d.name) })
}

// diskOf is the directory that has the files of a drive.
func (w *world) diskOf(name string) string {
	if found := w.drivesNamed(name); len(found) > 0 {
		return found[0].disk
	}
	return w.root + "/disk-" + name
}

// shelf is a directory for the copy of a disk. It is too deep for 'strake recover' to find.
func (w *world) shelf(name string) string { return w.root + "/shelf/of/disks/" + filepath.Base(name) }

// freshContent fills a segment, and shares no chunk with any file.
func (w *world) freshContent() []byte {
	w.fresh++
	return content(40_000+w.fresh, 600_000)
}

// get asks the node that clients use.
func get[Resp, Req any](w *world, route string, req Req) (Resp, error) {
	resp, err := client.Call[Resp](context.Background(), w.front.api, http.MethodGet, route, req)
	if err != nil {
		err = fmt.Errorf("GET %s: %w", route, err)
	}
	return resp, err
}

// post asks for a change whose answer is of no interest, unless one of its lines reports an error.
func post[Req any](m *machine, route string, req Req) error {
	body, err := json.Marshal(req)
	if err != nil {
		return err
	}
	resp, err := m.api.Do(context.Background(), http.MethodPost, route, nil, http.Header{"Content-Type": {"application/json"}}, bytes.NewReader(body))
	if err != nil {
		return fmt.Errorf("POST %s: %w", route, err)
	}
	defer resp.Body.Close()
	for lines := json.NewDecoder(resp.Body); lines.More(); {
		var line struct{ Error string }
		if err := lines.Decode(&line); err != nil {
			return fmt.Errorf("POST %s: %w", route, err)
		}
		if line.Error != "" {
			return fmt.Errorf("POST %s: %w", route, streamError(line.Error))
		}
	}
	return nil
}

// streamError is an error in the last line of a streamed answer, which has no kind.
type streamError string

func (e streamError) Error() string { return string(e) }

// makeStore starts a store of the kind s.name, whose volume has the copies s.how.
func makeStore(w *world, s step) error {
	if w.state != nil {
		return errSkip
	}
	w.kind, w.format, w.images = s.name, s.format, map[string]string{}
	if w.listen = "0.0.0.0"; s.listen == "loopback" {
		w.listen = loopback
	}
	if s.keys == "file" {
		w.keyFile = w.root + "/key"
	}
	if err := errors.Join(setClocks(w, 0), os.Setenv("STRAKE_CLOCK_AHEAD", w.clockFile()), makeFirstMachine(w)); err != nil {
		return err
	}
	copies := s.how
	if copies == "" {
		copies = policies(w.kind)[0]
	}
	w.state = newState(copies)
	if w.kind == cluster {
		if err := formCluster(w); err != nil {
			return err
		}
	} else if err := post(w.front, "/v1/admin/policy", api.PolicySet{Path: "/", Policy: "copies=" + copies}); err != nil {
		return err
	}
	if err := makeTopDirs(w); err != nil || !w.inGroup() {
		return err
	}
	return enterGroup(w, copies)
}

func makeTopDirs(w *world) error {
	for _, dir := range topDirs {
		if err := w.mkdirAll(dir); err != nil {
			return err
		}
		if w.volumeName != mainVolume { // the directory is no bucket there, and S3 keeps an empty one only if it has attributes
			if err := (restDoor{w}).setXattr(dir, "user.keep", "yes"); err != nil {
				return err
			}
		}
	}
	return nil
}

func makeFirstMachine(w *world) error {
	layout := []drive{{name: "a", tier: "hot"}, {name: "b", tier: "hot"}, {name: "c", tier: "hot"}, {name: "d", tier: "cold"}}
	if w.kind == cluster || w.kind == bucket {
		layout = nil
	}
	if w.kind == bucket {
		if err := serveBucket(w, w.diskOf("main")); err != nil {
			return err
		}
	}
	var err error
	for i, d := range layout {
		if layout[i], err = w.newDrive(d.name, d.tier); err != nil {
			return err
		}
	}
	if w.front, err = newMachine(w, layout); err != nil {
		return err
	}
	w.nodes = []*machine{w.front}
	if w.kind == cluster {
		w.front.drives = []drive{{name: "main", tier: "hot", disk: w.front.data() + "/drives/main", builtin: true}}
	}
	if err := w.front.start(); err != nil {
		return err
	}
	token, err1 := os.ReadFile(w.front.data() + "/token")
	credentials, err2 := os.ReadFile(w.front.data() + "/credentials")
	key := regexp.MustCompile(`(?s)key_id *= *(\S+).*secret_access_key *= *(\S+)`).FindStringSubmatch(string(credentials))
	if err := errors.Join(err1, err2); err != nil || key == nil {
		return fmt.Errorf("the secrets of the first start cannot be read: %w", err)
	}
	w.secrets = secrets{token: strings.TrimSpace(string(token)), keyID: key[1], secretKey: key[2]}
	return errors.Join(os.WriteFile(w.root+"/token", token, 0o600), w.copyPassword(w.front))
}

// batch does one operation of the REST door's batches.
func (w *world) batch(op api.BatchOp) error {
	return post(w.front, "/v1/batch", api.Batch{Volume: w.volumeName, Ops: []api.BatchOp{op}})
}

// stat is what REST says of a path.
func (w *world) stat(p string) (api.Meta, error) {
	return get[api.Meta](w, client.FilePath("/v1/meta", p), api.VolumeReq{Volume: w.volumeName})
}

// mkdirAll makes a directory that may be missing: S3 removes a directory with its last object.
func (w *world) mkdirAll(dir string) error {
	if _, err := w.stat(dir); err == nil {
		return nil
	}
	return w.batch(api.BatchOp{Op: "mkdir", Path: dir, Parents: true})
}
