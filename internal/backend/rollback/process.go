package rollback

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"os"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/host"
)

// Process identifies a server process, so that a successor on the same machine can see at once that it has
// exited. Unavailable fields are empty. FORMAT.md explains them.
type Process struct {
	Boot      string `json:"boot,omitempty"`
	Namespace string `json:"namespace,omitempty"`
	PID       int    `json:"pid,omitempty"`
	Start     string `json:"start,omitempty"`
	Dir       string `json:"dir,omitempty"`
	Machine   string `json:"machine,omitempty"`
	Voter     bool   `json:"voter,omitempty"`
}

// Self describes this process. dir is the osfs.FileID of the data directory's lock file, which the caller must hold.
func Self(dir string) Process {
	start, _ := host.ProcessStart(os.Getpid())
	return Process{Boot: host.BootID(), Namespace: host.PIDNamespace(), PID: os.Getpid(), Start: start, Dir: dir, Machine: machine()}
}

// machine returns a hash of host.HardwareID, or "" if that is unknown.
func machine() string {
	ids := host.HardwareID()
	if len(ids) == 0 {
		return ""
	}
	sum := sha256.Sum256(ids)
	return hex.EncodeToString(sum[:16])
}

// Runs reports whether another server still runs. known is false where this machine cannot tell.
func (p Process) Runs(other Process) (runs, known bool) {
	switch {
	case p.Boot == "" || p.Boot != other.Boot:
		return false, false
	case p.Dir != "" && p.Dir == other.Dir:
		return false, true // p holds the lock that other would hold
	case p.Namespace == "" || p.Namespace != other.Namespace || other.PID <= 0 || p.PID == other.PID:
		return false, false
	}
	if start, zombie := host.ProcessStart(other.PID); start != "" {
		return start == other.Start && !zombie, true
	}
	// /proc may hide the processes of other users.
	found, err := os.FindProcess(other.PID)
	if err != nil {
		return false, false
	}
	err = found.Signal(syscall.Signal(0))
	_ = found.Release() // it only closes a descriptor
	return false, errors.Is(err, os.ErrProcessDone)
}

// SameDataDir reports whether p uses the very data directory of other, and not a copy on a cloned disk.
func (p Process) SameDataDir(other Process) bool {
	sameMachine := p.Boot != "" && p.Boot == other.Boot || p.Machine != "" && p.Machine == other.Machine
	return sameMachine && p.Dir != "" && p.Dir == other.Dir
}

// replaces reports whether p runs on the hardware of other, in its data directory or after a reboot.
func (p Process) replaces(other Process) bool {
	sameDir := p.Dir != "" && p.Dir == other.Dir
	rebooted := p.Boot != "" && other.Boot != "" && p.Boot != other.Boot
	return p.Machine != "" && p.Machine == other.Machine && (sameDir || rebooted)
}

// Answered reports whether the server that wrote the mark m is still running. The caller must have just
// overwritten KnockName on d. A running server reads that blob at the interval poll, and responds by advancing
// the generation. Any other update of the mark, such as announceIdle's, also counts.
//
// Answered gives up after 2.5 intervals plus m.IdlePoll. It omits m.IdlePoll if p has taken the place of that
// server on the same hardware, as after a power cut.
func (p Process) Answered(ctx context.Context, c clock.Clock, d drive.Drive, m Mark, poll time.Duration) (bool, error) {
	quick := poll * 5 / 2
	limit := quick + m.IdlePoll
	if p.replaces(m.Process) {
		limit = quick
	}
	read := ReadMark
	if m.presence {
		read = ReadPresence
	}
	for waited, pause := time.Duration(0), poll/10; waited < limit; waited += pause {
		if waited >= quick {
			pause = poll // reads are billed
		}
		if err := clock.Sleep(ctx, c, pause); err != nil {
			return false, err
		}
		if now, err := read(ctx, d); err != nil || now.Generation != m.Generation || !now.Time.Equal(m.Time) {
			return err == nil, err
		}
	}
	return false, nil
}
