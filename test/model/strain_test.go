//go:build linux

package model

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
)

// fullNodes has other programs fill the drives of all nodes but one. With the copies s.how, every door must then refuse
// a file as out of space, and still read and delete. It must write again when there is room.
func fullNodes(w *world, s step) error {
	full := slices.DeleteFunc(w.drives(), func(d drive) bool { return d.builtin })
	if len(full) == len(w.nodes) {
		full = full[1:]
	}
	w.forgetTrash()
	const old = inboxDir + "/old"
	data := w.freshContent()
	err := errors.Join(makeInbox(w, s.how), store(w, "rest", old, data), complete(w, s))
	if err := errors.Join(err, each(full, func(d drive) error { return fillDisk(d.disk) })); err != nil {
		return err
	}
	doors := slices.DeleteFunc(sorted(w.doors), func(name string) bool { return !canStore(w.doors[name]) || !w.doors[name].reaches(old) })
	for _, name := range doors {
		for range w.nodes { // connections go to the nodes in turn
			w.fresh++
			err := store(w, name, inboxDir+"/"+name, content(40_000+w.fresh, 8<<20)) // more than upkeep may have freed
			if !isNoSpace(err) {
				return violated("full", "%s answers a write that does not fit with: %v", name, err)
			}
		}
		if err := compare(w.doors[name], name, old, &file{data: data}); err != nil {
			return err
		}
	}
	if err := removeTree(w, inboxDir); err != nil {
		return violated("full", "a full cluster cannot delete: %v", err)
	}
	err = each(full, func(d drive) error {
		return errors.Join(os.Remove(d.disk+"/filler"), resizeDisk(d.disk, w.driveSize()))
	})
	if err := errors.Join(err, makeInbox(w, s.how)); err != nil {
		return err
	}
	for _, name := range doors {
		p, data := inboxDir+"/again-"+name, w.freshContent()
		w.await(name+" writes again", func() error { return store(w, name, p, data) })
		if err := checkStored(w, p, data); err != nil {
			return err
		}
	}
	return errors.Join(removeTree(w, inboxDir), awaitHealth(w))
}

// isNoSpace is isFull for any door. S3 and WebDAV have one status for quotas too, and a command has only text.
func isNoSpace(err error) bool {
	const nfsNoSpace = "status 28"
	return err != nil && (isFull(err) || isOverQuota(err) || strings.HasSuffix(err.Error(), nfsNoSpace) || strings.Contains(err.Error(), "delete something"))
}

// slowNode puts a node that does not lead behind a slow link, and writes files with the copies s.how until the status names
// it. They must survive the loss of another node, and the node must count as healthy again afterwards.
func slowNode(w *world, s step) error {
	leader, err := w.leader()
	first, firstErr := w.leaderName() // of group 0
	if err := errors.Join(err, firstErr, makeInbox(w, s.how), complete(w, s)); err != nil {
		return err
	}
	others := slices.DeleteFunc(except(w.nodes, leader), func(m *machine) bool { return m.member == first })
	slow := others[s.n%len(others)]
	tc := func(args string) error {
		return run(exec.Command("tc", strings.Fields(fmt.Sprintf(args, slow.name))...))
	}
	if err := tc("qdisc add dev %s root tbf rate 1mbit burst 32k latency 100ms"); err != nil {
		return err
	}
	files := map[string][]byte{}
	w.await("the status names "+slow.name, func() error {
		p, data := fmt.Sprint(inboxDir, "/", len(files)), w.freshContent()
		if err = store(w, s.door, p, data); err != nil {
			return nil // it ends the step
		}
		files[p] = data
		status, err := get[api.Status](w, "/v1/status", api.Empty{})
		if !slices.ContainsFunc(status.Problems, func(p string) bool { return strings.HasPrefix(p, "node "+slow.member+" is slow") }) {
			return errors.Join(err, fmt.Errorf("it says %q", status.Problems))
		}
		return nil
	})
	check := func() (err error) {
		for p, data := range files {
			err = errors.Join(err, checkStored(w, p, data))
		}
		return err
	}
	if err := errors.Join(err, check(), tc("qdisc del dev %s root")); err != nil {
		return err
	}
	if err := without(w, except(w.nodes, slow)[s.n%len(others)], nil, check); err != nil {
		return err
	}
	return errors.Join(removeTree(w, inboxDir), awaitHealth(w))
}
