package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/test/netfs"
	"github.com/strakefs/strake/test/s3sign"
)

// localDoors has a server open every door to programs on its machine, and REST to all.
const localDoors = `
[rest]
listen = "0.0.0.0:7420"
[s3]
listen = "127.0.0.1:7421"
[webdav]
listen = "127.0.0.1:7422"
[nfs]
listen = "127.0.0.1:2049"
[ninep]
listen = "127.0.0.1:564"
[nbd]
listen = "127.0.0.1:10809"
[[export]]
path = "/"
clients = ["127.0.0.1"]
squash = "none"
any_port = true
`

// visitor is a program on a node that uses one of the node's doors. It connects for each step, and syncs what it writes. It
// may get errors, since its server is killed, too.
type visitor struct {
	c       *chronicle
	number  int // after those of the seats
	node    *machine
	door    *protocol
	key     s3sign.Signer
	reached atomic.Bool  // it has connected during this step
	steps   atomic.Int64 // that succeeded
}

// protocol is how a door is used. Those that write in place share the cell with the mounts, and the others replace the object.
type protocol struct {
	name, port string
	inPlace    bool
	read       func(v *visitor, s *scene) ([]byte, error)
	write      func(v *visitor, s *scene, text string) error
}

var protocols = []protocol{
	{"nfs", "2049", true, (*visitor).readFile, (*visitor).writeFile},
	{"9p", "564", true, (*visitor).readFile, (*visitor).writeFile},
	{"nbd", "10809", true, (*visitor).readDisk, (*visitor).writeDisk},
	{"rest", "7420", false, (*visitor).get, (*visitor).put},
	{"s3", "7421", false, (*visitor).get, (*visitor).put},
	{"webdav", "7422", false, (*visitor).get, (*visitor).put},
}

// visit starts a visitor at each door of each node.
func (c *chronicle) visit() {
	c.t.Helper()
	text, err := os.ReadFile(filepath.Join(c.nodes[0].data, "credentials"))
	key := regexp.MustCompile(`(?s)key_id *= *(\S+).*secret_access_key *= *(\S+)`).FindStringSubmatch(string(text))
	if key == nil {
		c.t.Fatalf("the first access key cannot be read: %v", err)
	}
	for n, m := range c.nodes {
		for d := range protocols {
			v := &visitor{c: c, number: 10*(n+1) + d, node: m, door: &protocols[d], key: s3sign.Signer{ID: key[1], Secret: key[2]}}
			c.visitors = append(c.visitors, v)
			c.work.Go(v.work)
		}
	}
}

// served waits until every door of every node has served its visitor once more.
func (c *chronicle) served() {
	c.t.Helper()
	from := map[*visitor]int64{}
	for _, v := range c.visitors {
		from[v] = v.steps.Load()
	}
	c.until("all doors serve", func() (waits string) {
		c.alive()
		for v, n := range from {
			if v.steps.Load() == n {
				waits += fmt.Sprintf("%s of %s; ", v.door.name, v.node.host)
			}
		}
		return waits
	})
}

func (v *visitor) work() {
	rnd := rand.New(rand.NewPCG(*flagSeed, uint64(v.number)<<16))
	for count, said := 0, ""; !v.c.over(); count++ {
		pause := time.Duration(200+rnd.IntN(400)) * time.Millisecond
		if err := v.step(fmt.Sprintf("%d.%04d ", v.number, count%10000), rnd.IntN(2) == 0); err == nil {
			v.steps.Add(1)
		} else if v.reached.Load() {
			if pause *= 4; err.Error() != said { // each write that fails makes the history harder to explain
				said = err.Error()
				v.c.say("%s of %s: %v", v.door.name, v.node.host, err)
			}
		}
		time.Sleep(pause)
	}
}

// step reads or writes, and notes what it was told.
func (v *visitor) step(text string, reads bool) error {
	s := v.c.scene.Load()
	h, e := s.object, event{who: v.number, from: v.c.now(), act: wrote(text)}
	if v.door.inPlace {
		h = s.cell
	}
	v.reached.Store(false)
	if reads {
		var data []byte
		data, e.err = v.door.read(v, s)
		e.act = got(data)
	} else {
		e.err = v.door.write(v, s, text)
	}
	if e.to, e.unsure = v.c.now(), e.err != nil; !e.unsure || !reads && v.reached.Load() {
		h.add(e)
	}
	return e.err
}

func (v *visitor) dial(ctx context.Context) (net.Conn, error) {
	c, err := v.node.dial(ctx, "127.0.0.1:"+v.door.port)
	if err == nil {
		v.reached.Store(true)
	}
	return c, err
}

func (v *visitor) files() netfs.Client {
	x := netfs.Export{Dial: v.dial, Root: "/", Prefix: v.c.prefix("/")}
	if v.door.name == "nfs" {
		return netfs.NFS{Export: x}
	}
	return netfs.NineP{Export: x}
}

func (v *visitor) readFile(s *scene) ([]byte, error) { return v.files().Read("/" + s.name + "/cell") }

func (v *visitor) writeFile(s *scene, text string) error {
	return v.files().Patch("/"+s.name+"/cell", 0, []byte(text), true)
}

// attach attaches the disk that is another name of the cell.
func (v *visitor) attach(s *scene) (netfs.Disk, error) {
	c, err := v.dial(context.Background())
	if err != nil {
		return netfs.Disk{}, err
	}
	return netfs.Attach(c, filepath.Join(v.c.volume, s.name))
}

func (v *visitor) readDisk(s *scene) ([]byte, error) {
	d, err := v.attach(s)
	if err != nil {
		return nil, err
	}
	data, err := d.Pread(0, len(s.cell.first))
	return data, errors.Join(err, d.Close())
}

func (v *visitor) writeDisk(s *scene, text string) error {
	d, err := v.attach(s)
	if err != nil {
		return err
	}
	return errors.Join(d.Pwrite(0, []byte(text), true), d.Close())
}

func (v *visitor) get(s *scene) ([]byte, error) { return v.request(http.MethodGet, s, "") }

func (v *visitor) put(s *scene, text string) error {
	_, err := v.request(http.MethodPut, s, text)
	return err
}

// request is one about the object. For S3, a scene of the default volume is a bucket.
func (v *visitor) request(method string, s *scene, body string) ([]byte, error) {
	path := "/" + s.name + "/object"
	switch v.door.name {
	case "rest":
		path = "/v1/files" + path + v.c.prefix("?volume=")
	case "webdav":
		path = v.c.prefix("/@") + path
	default:
		path = v.c.prefix("/") + path
	}
	req, err := http.NewRequest(method, "http://127.0.0.1:"+v.door.port+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	if v.door.name == "s3" {
		if err := v.key.S3(req); err != nil {
			return nil, err
		}
	} else {
		req.Header.Set("Authorization", "Bearer "+v.c.token)
	}
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return v.dial(ctx) }}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode == http.StatusNotFound && method == http.MethodGet { // which no order explains
		return []byte(resp.Status), nil
	}
	if err == nil && resp.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s: %s", resp.Status, data)
	}
	return data, err
}
