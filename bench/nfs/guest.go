package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/test/vm"
)

// mountPoint is in the virtual machine.
const mountPoint = "/mnt/nfs"

// obey runs in the virtual machine, and carries out orders until the host ends it.
func obey() error {
	conn, err := net.Dial("tcp", controlAddress)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	orders, answers := json.NewDecoder(conn), json.NewEncoder(conn)
	var w *work
	for {
		var o order
		if err := orders.Decode(&o); err != nil {
			return err
		}
		if w == nil {
			if w, err = newWork(o.Load); err != nil {
				return err
			}
		}
		start := time.Now()
		err := carryOut(w, o)
		a := answer{Seconds: time.Since(start).Seconds()}
		if err != nil {
			a.Error = err.Error()
		}
		if err := answers.Encode(a); err != nil {
			return err
		}
	}
}

func carryOut(w *work, o order) error {
	switch o.Step {
	case stepMount:
		if err := mount(o.Export, o.Version); err != nil {
			return err
		}
		return w.makeDirs()
	case stepUnmount:
		return unix.Unmount(mountPoint, 0)
	}
	all := rows()
	return all[slices.IndexFunc(all, func(r row) bool { return r.name == o.Step })].run(w)
}

// mount leaves all options at their defaults but those that find the server, and for 9P the size of a message, which the
// manual recommends. A server that has just started may refuse at first.
func mount(x export, version string) (err error) {
	kind, source := "nfs", vm.Server+":"+x.Path
	options := "addr=" + vm.Server + ",proto=tcp,port=" + nfsPort + ",vers=" + version
	switch version {
	case nineP:
		kind, source = "9p", vm.Server
		options = "trans=tcp,port=" + ninePPort + ",privport,version=9p2000.L,msize=1048576,uname=root,aname=" + x.Path
	case "3":
		options += ",nolock,mountproto=tcp,mountport=" + x.MountPort
	default:
		options += ",clientaddr=" + clientAddress
	}
	if err := os.MkdirAll(mountPoint, 0o755); err != nil {
		return err
	}
	for range 50 {
		err = unix.Mount(source, mountPoint, kind, 0, options)
		if err == nil {
			return nil
		}
		if errors.Is(err, unix.EPROTONOSUPPORT) {
			break
		}
		time.Sleep(100 * time.Millisecond)
	}
	return fmt.Errorf("mount -o %s: %w", options, err)
}
