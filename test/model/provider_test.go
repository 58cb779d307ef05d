//go:build linux

package model

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/servers"
)

// makeBucketInbox makes an inbox whose files have no place but the bucket. Without ack=remote, small ones would
// wait on a disk.
func makeBucketInbox(w *world) error {
	return makeInbox(w, map[string]string{cloud: "cold:1 ack=remote", bucket: "hot:1"}[w.kind]+" trash=off")
}

// bucketOutage has the provider drop all connections, or answer 503, during a write, a read and a scrub. The status must
// say what waits, and advise no restore. Afterwards the calls must succeed, and the store become healthy by itself.
func bucketOutage(w *world, s step) error {
	const oldName, newName = inboxDir + "/old", inboxDir + "/new"
	oldData, newData := w.freshContent(), w.freshContent()
	err := errors.Join(makeBucketInbox(w), store(w, s.door, oldName, oldData), complete(w, s),
		compare(w.doors[s.via], s.via, newName, nil), dropCaches(w)) // both doors are connected now
	if err != nil {
		return err
	}
	rule := servers.DropsConnections
	if s.how == "503" {
		rule = servers.Overloaded
	}
	undo := w.provider.Set(rule)
	wrote, read, scrubbing := make(chan error, 1), make(chan error, 1), make(chan error, 1)
	go func() { wrote <- retryWhileAsked(func() error { return store(w, s.door, newName, newData) }) }()
	go func() {
		read <- retryWhileAsked(func() error {
			_, err := w.doors[s.via].read(oldName)
			return err
		})
	}()
	go func() {
		scrubbing <- post(w.front, "/v1/admin/jobs", api.JobStart{Kind: "scrub", Args: []string{"deep"}})
	}()
	status := awaitStatus(w, "the status says what waits", func(s api.Status) bool { return len(wrote) > 0 || s.Waiting != nil })
	if len(wrote) > 0 {
		return violated("outage", "the write ended (%v) while its only drive was unavailable", <-wrote)
	}
	problems := strings.Join(status.Problems, "\n")
	if strings.Contains(problems, "from a backup") || strings.Contains(problems, "damaged") {
		return violated("outage", "the status takes an outage for a loss: %q", status.Problems)
	}
	undo()
	if err := errors.Join(<-wrote, <-read, <-scrubbing); err != nil {
		return violated("outage", "it did not only delay: %v", err)
	}
	return errors.Join(checkStored(w, oldName, oldData), checkStored(w, newName, newData), removeTree(w, inboxDir), awaitHealth(w))
}

// retryWhileAsked repeats a request as an HTTP or NFSv3 client may. Other doors have no such answer, and must wait.
func retryWhileAsked(request func() error) error {
	for {
		if err := request(); !isRetryable(err) {
			return err
		}
	}
}

// bucketCap lowers the provider's storage cap to just below what the bucket holds. Writes must be refused. The server must
// still restart and read, and take writes again once the owner has deleted a file.
func bucketCap(w *world, s step) error {
	const large, probe = inboxDir + "/large", inboxDir + "/probe"
	w.fresh++
	if err := errors.Join(makeBucketInbox(w), store(w, s.door, large, content(40_000+w.fresh, 12<<20)), complete(w, s), collect(w, s), quiesce(w)); err != nil {
		return err
	}
	used := func() (bytes int64) {
		for _, name := range storedFiles([]drive{{disk: w.root + "/objects/bucket"}}, "") {
			if info, err := os.Stat(name); err == nil {
				bytes += info.Size()
			}
		}
		return bytes
	}
	undo := w.provider.Set(servers.CappedAt(used()-1, used))
	var err error
	for i := 0; err == nil; i++ { // the store may have something to give up
		err = store(w, s.door, fmt.Sprint(inboxDir, "/", i), w.freshContent())
	}
	if !isFull(err) && !isOverQuota(err) {
		return violated("full", "a write beyond the cap: %v", err)
	}
	w.forgetTrash()
	w.front.stop(syscall.SIGKILL)
	if err := start(w, w.front); err != nil {
		return err
	}
	if err := errors.Join(readBack(w), w.doors["mount1"].(*mount).remove(large)); err != nil {
		return violated("full", "a store at its cap cannot read or delete: %v", err)
	}
	if w.kind == cloud { // ack=remote keeps all that the bucket's copy of the metadata refers to
		if err := errors.Join(makeInbox(w, "cold:1 ack=local"), collect(w, s), makeBucketInbox(w)); err != nil {
			return err
		}
	}
	data := w.freshContent()
	w.await("there is room again", func() error { return errors.Join(collect(w, s), store(w, s.door, probe, data)) })
	undo()
	return errors.Join(checkStored(w, probe, data), removeTree(w, inboxDir), awaitHealth(w))
}
