//go:build linux

package model

import (
	"bytes"
	"os"
	"strings"
	"syscall"
	"time"
)

// undoRollback rolls the metadata back, deletes all that it can there, collects the garbage and undoes the rollback. The server
// ends as s.how says. All files must be as before, and one that was written in between must be in lost+found.
func undoRollback(w *world, s step) error {
	const later, between = "/one/newer", "/between"
	if w.retained(later) || w.furtherGroup != 0 { // each group has a rollback of its own
		return errSkip
	}
	detachRemotes(w)
	if err := flush(w, s); err != nil {
		return err
	}
	at, err := serverTime(w)
	if err != nil {
		return err
	}
	if err := put(w, step{door: "rest", path: later, size: 600_000, salt: 7000 + s.n}); err != nil {
		return err
	}
	if err := stopForRestore(w, s.how); err != nil {
		return err
	}
	w.rebuilt, w.restored = true, true
	// The upload may have replaced a file, whose content can be gone already.
	if err := tolerateProblems(metaRestore(w, "--at", at.Format(time.RFC3339Nano), "--lose-retained")); err != nil {
		return err
	}
	if err := setGCDelay(w, false); err != nil {
		return err
	}
	if err := startRestored(w); err != nil {
		return err
	}
	rest, written := restDoor{w}, &file{data: content(8000+s.n, 600_000)}
	for _, p := range sorted(w.files) {
		_ = rest.truncate(p, 0) // the file may be retained, or too new
	}
	if err := emptyTrash(w, s); err != nil {
		return err
	}
	if err := rest.put(between, written.data); err != nil {
		return err
	}
	if err := collect(w, s); err != nil {
		return err
	}
	if err := stopForRestore(w, "stop"); err != nil {
		return err
	}
	if err := setGCDelay(w, true); err != nil {
		return err
	}
	if err = metaRestore(w, "--undo"); w.kind == cluster { // it reports the drives of the other nodes as missing
		err = tolerateProblems(err)
	}
	if err != nil {
		return violated("undo", "%v", err)
	}
	if err := startRestored(w); err != nil {
		return err
	}
	if err := collect(w, s); err != nil {
		return err
	}
	if err := findRescued(w, between, written); err != nil {
		return err
	}
	if err := removeTree(w, lostAndFound); err != nil {
		return err
	}
	return readBack(w)
}

// stopForRestore ends all servers, with how "kill" by force. The leader is the last, and becomes w.front.
func stopForRestore(w *world, how string) error {
	leader, err := w.leader()
	if err != nil {
		return err
	}
	w.front = leader
	signal := syscall.SIGTERM
	if how == "kill" {
		signal = syscall.SIGKILL
	}
	if how == "kill" || w.kind == cluster { // the last node can commit nothing
		if err := syncAll(w); err != nil {
			return err
		}
	}
	for _, m := range append(except(w.nodes, leader), leader) {
		m.stop(signal)
	}
	return nil
}

// startRestored starts the server with the restored metadata, and then the other nodes.
func startRestored(w *world) error {
	if err := w.front.start(); err != nil || w.kind != cluster {
		return err
	}
	for _, m := range except(w.nodes, w.front) {
		if err := m.start(); err != nil {
			return err
		}
		w.await("the drive of "+m.name+" is online", func() error { return online(w, m) })
	}
	return setVoters(w)
}

// setGCDelay decides whether a cluster's gc has the usual delay from the next start on. No request can skip it there.
func setGCDelay(w *world, usual bool) error {
	const none = "[gc]\ndelay = \"1ms\"\n"
	if w.kind != cluster {
		return nil
	}
	for _, m := range w.nodes {
		config, err := os.ReadFile(m.config())
		if err != nil {
			return err
		}
		if config = bytes.TrimSuffix(config, []byte(none)); !usual {
			config = append(config, none...)
		}
		if err := os.WriteFile(m.config(), config, 0o600); err != nil {
			return err
		}
	}
	return nil
}

func metaRestore(w *world, flags ...string) error {
	return w.front.command(append([]string{"meta", "restore", "--config", w.front.config()}, flags...)...)
}

// serverTime reads the server's clock, which a story may have set.
func serverTime(w *world) (time.Time, error) {
	const probe = "/now"
	if err := (restDoor{w}).put(probe, nil); err != nil {
		return time.Time{}, err
	}
	attr, err := w.stat(probe)
	if err != nil {
		return time.Time{}, err
	}
	return attr.Mtime, restDoor{w}.remove(probe)
}

func findRescued(w *world, path string, want *file) error {
	rest := restDoor{w}
	found, err := rest.list(lostAndFound)
	for _, p := range found {
		if strings.HasPrefix(p, lostAndFound+"/before-undo-") && strings.HasSuffix(p, path) {
			if got, err := rest.read(p); err != nil || !bytes.Equal(got, want.data) {
				return violated("undo", "%s is not what was written before the undo (%v)", p, err)
			}
			return nil
		}
	}
	return violated("undo", "%s was written before the undo, and is not among %v (%v)", path, found, err)
}
