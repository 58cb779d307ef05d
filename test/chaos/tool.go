package chaos

import (
	"errors"
	"fmt"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/recovery"
	"github.com/strakefs/strake/test/teststore"
)

// A tool is a command that works on a stopped store. It passes its events to sim.logEvent.
type tool func(store.Options) error

func (s *sim) logEvent(e api.FsckEvent) error {
	if e.Problem != "" {
		s.logf("the tool reports: %s", e.Problem)
	}
	if e.End && !s.proc.dead.Load() {
		s.proc.gaveVerdict.Store(true)
	}
	return nil
}

// tryTool runs a tool once, and kills it if the step says so. A tool that has printed its verdict counts as finished: an
// operator who repeated an undo after that would ask to take it back.
func (s *sim) tryTool(run tool) (finished bool, err error) {
	o, calls := s.launch(), s.args.number("kill")
	if calls == 0 {
		return true, run(o)
	}
	afterCommit := s.args["after"] == "commit"
	s.proc.awaitsCommit.Store(afterCommit)
	kill := s.armKill(calls)
	err = run(o)
	survived := !s.proc.dead.Load()
	s.proc.awaitsCommit.Store(false)
	kill()
	if afterCommit && (survived || s.proc.gaveVerdict.Load()) {
		return true, errors.Join(errors.New("the kill did not fall between the tool's commit and its verdict"), err)
	}
	if survived {
		return true, err
	}
	s.logf("the tool was interrupted")
	return s.proc.gaveVerdict.Load(), nil
}

// runTool runs a tool. If the step kills it, the operator runs it again.
func (s *sim) runTool(run tool) error {
	if finished, err := s.tryTool(run); finished {
		return err
	}
	return run(s.launch())
}

// metaRestore stops the server, and runs 'strake meta restore'. If that refuses, it starts the server again, in which
// nothing may have changed.
func (s *sim) metaRestore(req recovery.RestoreRequest) (refusal, err error) {
	restore := func(o store.Options) error {
		req.Machine = o.Machine
		_, err := recovery.MetaRestore(s.ctx, teststore.Opener(o), o.Config, req, s.logEvent)
		if kind := fsapi.KindOf(err); !s.proc.dead.Load() && (kind == fsapi.NotExist || kind == fsapi.Conflict) {
			refusal = err
			return nil
		}
		return err
	}
	if s.args["then"] == "start" {
		err = s.restoreOrStart(restore)
	} else if err = s.stop(); err == nil {
		err = s.runTool(restore)
	}
	if refusal == nil || err != nil {
		return nil, err
	}
	s.logf("refused: %v", refusal)
	return refusal, inOrder(s.start, s.checkFiles)
}

// restoreOrStart is runTool for a machine that starts the server after the kill. The restore must then have happened
// completely or not at all. The operator looks which it is, and repeats it only in the second case.
func (s *sim) restoreOrStart(restore tool) error {
	witness := fmt.Sprint("unrestored-", time.Now().UnixNano()) // no other state has this directory
	if _, err := s.mkdir(witness); err != nil {
		return err
	}
	if err := s.stop(); err != nil {
		return err
	}
	if finished, err := s.tryTool(restore); finished {
		return err
	}
	if err := s.start(); err != nil {
		return err
	}
	_, err := s.lookup(witness)
	if errors.Is(err, fsapi.NotExist) {
		s.logf("the start has finished the restore")
		return s.stop()
	}
	if err != nil {
		return err
	}
	if s.args["after"] == "commit" {
		return errors.New("the start shows the state from before a committed restore")
	}
	if err := inOrder(s.checkFiles, s.stop); err != nil {
		return fmt.Errorf("after a restore that did not commit: %w", err)
	}
	return restore(s.launch())
}
