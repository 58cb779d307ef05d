//go:build linux

package model

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
)

// failover takes the leadership from its node: by a "move", or else by freezing it. A command that is given
// meanwhile renames s.path to s.to, once. The audit log must go on from what it had.
func failover(w *world, s step) error {
	old, err := w.leader()
	if err != nil {
		return err
	}
	w.front = w.successor(old)
	before, err := auditedChanges(w)
	if err != nil {
		return err
	}
	s.door = "cli"
	if s.how == "move" {
		w.doors[s.door] = checkingCLI{cliDoor{w}}
		defer func() { w.doors[s.door] = cliDoor{w} }()
		err = errors.Join(moveLeader(w, w.front), rename(w, s))
	} else {
		err = old.frozen(func() error { return rename(w, s) })
	}
	if err != nil {
		return err
	}
	awaitSuccessor(w, old)
	after, err := auditedChanges(w)
	if err == nil && (len(after) <= len(before) || !slices.Equal(after[len(after)-len(before):], before)) {
		return violated("audit", "the log had\n%s\nand has now\n%s", strings.Join(before, "\n"), strings.Join(after, "\n"))
	}
	return err
}

// checkingCLI is the commands while a leader steps down. One that the leader has begun, and cannot finish in the second
// that it then has, fails with the advice to check and repeat it.
type checkingCLI struct{ cliDoor }

func (d checkingCLI) rename(from, to string) error {
	err := d.cliDoor.rename(from, to)
	if !says(err, "changed in the middle of the command") {
		return err
	}
	switch _, err = d.read(from); {
	case err == nil: // it was not carried out
		err = d.cliDoor.rename(from, to)
	case isMissing(err):
		_, err = d.read(to)
	}
	return err
}

// awaitSuccessor waits until another node leads a whole cluster. A move is answered before the old leader has stepped down.
func awaitSuccessor(w *world, old *machine) {
	w.await("another node leads", func() error {
		if m, err := w.leader(); err != nil || m == old {
			return errors.Join(err, errors.New("none does"))
		}
		return nil
	})
	awaitVoters(w)
}

// auditedChanges lists the batches in the audit log, the newest first. Only the leader answers those.
func auditedChanges(w *world) (list []string, err error) {
	log, err := get[api.AuditLog](w, "/v1/admin/audit", api.AuditReq{Text: "/v1/batch", Limit: 1000})
	for _, e := range log.Events {
		list = append(list, fmt.Sprint(e.Time, e.Request, e.Resource))
	}
	return list, err
}
