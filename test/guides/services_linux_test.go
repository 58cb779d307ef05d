package guides

import (
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"sync/atomic"

	"github.com/hanwen/go-fuse/v2/fs"
	"golang.org/x/sys/unix"
)

// nas mounts an empty directory that the machine's mount table shows as another machine's share.
func (m *machine) nas(dir string) {
	m.t.Helper()
	// The set-up's advice depends on the share's size and free space, so these must not be those of the host's disk.
	m.run("mkdir /run/share; mount -t tmpfs -o size=64g tmpfs /run/share")
	root, err := fs.NewLoopbackRoot("/proc/" + m.pid + "/root/run/share")
	if err != nil {
		m.t.Fatal(err)
	}
	device, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err != nil {
		m.t.Fatal(err)
	}
	defer device.Close()
	mount := m.command(m.t.Context(), "mkdir "+dir+"; mount -i -t fuse.sshfs -o fd=3,rootmode=40000,user_id=0,group_id=0 nas:/share "+dir)
	mount.ExtraFiles = []*os.File{device}
	if out, err := mount.CombinedOutput(); err != nil {
		m.t.Fatalf("%v\n%s", err, out)
	}
	// The FUSE server closes this descriptor when the machine, and so the mount, ends.
	fd, err := unix.FcntlInt(device.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		m.t.Fatal(err)
	}
	if _, err := fs.Mount(fmt.Sprintf("/dev/fd/%d", fd), root, nil); err != nil {
		m.t.Fatal(err)
	}
}

// webhook serves HTTPS on the machine, under a name in example.com. It returns its certificate, and counts requests.
func (m *machine) webhook(name string) (certificate string, requests *atomic.Int32) {
	m.t.Helper()
	network, err := os.Open("/proc/" + m.pid + "/ns/net")
	if err != nil {
		m.t.Fatal(err)
	}
	defer network.Close()
	requests = new(atomic.Int32)
	server := &httptest.Server{Config: &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) { requests.Add(1) })}}
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread ends with the goroutine
		err := unix.Setns(int(network.Fd()), unix.CLONE_NEWNET)
		if err == nil {
			server.Listener, err = net.Listen("tcp", "127.0.0.1:443")
		}
		done <- err
	}()
	if err := <-done; err != nil {
		m.t.Fatal(err)
	}
	server.StartTLS()
	m.t.Cleanup(server.Close)
	m.run("echo 127.0.0.1 " + name + " >>/etc/hosts")
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})), requests
}

// trust replaces the machine's certificate authorities.
func (m *machine) trust(certificates string) {
	m.t.Helper()
	m.run("rm -f /etc/ssl; mkdir -p /etc/ssl/certs")
	m.write("/etc/ssl/certs/ca-certificates.crt", certificates)
}
