package session

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/message"
)

// record is the stored form of a session, from which the next server knows which clients to wait for.
type record struct {
	Volume   string         `json:"volume"`
	VolumeID fsapi.VolumeID `json:"number,omitempty"` // 0: written by an earlier release
	Host     string         `json:"host"`
	Dir      string         `json:"dir"`
	Since    time.Time      `json:"since"`
	ReadOnly bool           `json:"read_only,omitempty"`
	// CredentialID names the credential that began the session, and alone may resume it; "": an earlier version took part.
	CredentialID string `json:"owner,omitempty"`
	// Confined says that this credential is a user's, or limited to a directory.
	Confined bool `json:"confined,omitempty"`
	// Losses are the files whose locks others may have. The client may not take these again after a restart.
	Losses []message.LockLoss `json:"losses,omitempty"`
	// AwaitingClient says that the session came from another store, and its client has not followed yet.
	AwaitingClient bool `json:"arrived,omitempty"`
	// SealedSigners are the encrypted token keys of the stores that it came from, whose reopen tokens the client still has.
	SealedSigners []byte `json:"signers,omitempty"`
	// Node is message.Hello.Node.
	Node string `json:"node,omitempty"`
	absence
	// Relayed lists the files that may have relayed locks. A Tombstone has only those, and no client.
	Relayed   []fsapi.Ino `json:"relayed,omitempty"`
	Tombstone bool        `json:"tombstone,omitempty"`
}

func (srv *Server) saveRecord(ctx context.Context, id fsapi.SessionID, r *record) error {
	b, err := json.Marshal(r)
	if err != nil {
		return fsapi.Wrap(fsapi.Other, err, "encode a session")
	}
	return srv.o.Records.SaveSession(ctx, id, b)
}

func (s *session) currentRecord() record {
	r := s.rec
	r.CredentialID = s.rights.Load().credentialID
	r.absence, r.Relayed = s.currentAbsence(), *s.relayed.Load()
	s.locks.mu.Lock()
	defer s.locks.mu.Unlock()
	r.Losses, r.AwaitingClient = slices.Clone(s.locks.losses), false
	return r
}

// save stores the session, unless it has ended: it must not be revived (D13). Calling it from one of the session's
// calls would deadlock with Server.endSession.
func (s *session) save() error {
	s.ending.Lock()
	defer s.ending.Unlock()
	if chans.IsClosed(s.endDurable) {
		return nil
	}
	r := s.currentRecord()
	err := s.srv.saveRecord(s.srv.ctx, s.id, &r)
	if err == nil {
		s.storedAbsence.Store(&r.absence)
	}
	return err
}
