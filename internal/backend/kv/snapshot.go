package kv

import (
	"sync"

	"github.com/strakefs/strake/internal/core/clock"
)

// snapshot implements Snapshot. It reads its Position from StateKey in the view itself, so the two always match.
// Engine.Close waits until it is closed.
type snapshot struct {
	view
	Position
	once sync.Once
}

var _ Snapshot = (*snapshot)(nil)

// Snapshot implements Engine.
func (e *engine) Snapshot() (Snapshot, error) {
	if err := e.enter(); err != nil {
		return nil, err
	}
	s := &snapshot{view: view{e: e}}
	if err := s.loadPosition(); err != nil {
		_ = s.Close()
		return nil, err
	}
	return s, nil
}

func (s *snapshot) loadPosition() error {
	if err := s.open(); err != nil {
		return err
	}
	v, ok, err := s.r.Get([]byte(stateKey))
	if err != nil || !ok {
		return err
	}
	s.Position, err = DecodePosition(v)
	return err
}

// Seq implements Snapshot.
func (s *snapshot) Seq() Seq { return s.Position.Seq }

// Stamp implements Snapshot.
func (s *snapshot) Stamp() clock.Stamp { return s.Position.Stamp }

// Close implements Snapshot.
func (s *snapshot) Close() (err error) {
	s.once.Do(func() {
		err = s.close()
		s.e.leave()
	})
	return err
}
