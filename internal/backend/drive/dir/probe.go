package dir

import (
	"bytes"
	"cmp"
	"errors"
	"math/rand/v2"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// This file tells a fault of one blob from an outage of the drive (D28), by asking the device (D35).

// probe reads the drive's identity from the device. If the drive is not there, it releases it and returns fsapi.NoDevice.
func (d *Drive) probe() error {
	s := d.session.Load()
	err := d.checkIdentity(osfs.Uncached(d.fs))
	if err == nil && d.hasProbeFile.Load() {
		err = d.checkProbeFile()
	}
	if err == nil {
		err = checkUnion(d.traits(), true)
	}
	return d.releaseAfter(s, err)
}

// checkMounted is a probe that the kernel's caches may answer. It finds an empty mount point or another disk.
func (d *Drive) checkMounted() error {
	s := d.session.Load()
	err := d.checkIdentity(d.fs)
	if err == nil {
		err = checkUnion(d.traits(), false)
	}
	return d.releaseAfter(s, err)
}

func checkUnion(t *device.Traits, probe bool) error {
	if err := t.Union.Check(probe); err != nil {
		return fsapi.Errorf(fsapi.NoDevice, "%v", err)
	}
	return nil
}

// confirmAbsence returns an error if a name may have been missing only because of an outage.
func (d *Drive) confirmAbsence() error {
	if t := d.traits(); t.Type == "fuseblk" || t.Union != nil { // these report a dead disk as a missing or short file
		return d.probe()
	}
	return d.checkMounted()
}

// checkIdentity returns fsapi.NoDevice if the directory holds no drive or another one. Read errors keep their kind.
func (d *Drive) checkIdentity(fsys osfs.FS) error {
	record := recordsOf(fsys, d.opts.Path).Identity
	state := record.LoadFirst()
	id, err := parseIdentity(state, d.opts.Path)
	switch {
	case err == nil && id.ID != d.info.ID:
		return fsapi.Errorf(fsapi.NoDevice, "%s holds drive %s now: another disk is mounted there", d.opts.Path, id.ID)
	case errors.Is(err, fsapi.NotExist), errors.Is(err, fsapi.Corrupt):
		return fsapi.Errorf(fsapi.NoDevice, "%v", err) // %v drops the kind, which callers would take for a lost blob
	case fsapi.IsMediaError(err) && d.restoreIdentity():
		return nil
	case err == nil && state.Source != record.Name && d.mayRepair() && d.recordsMu.TryLock():
		defer d.recordsMu.Unlock()
		if _, err := record.Store.Read(record.Name); fsapi.IsMediaError(err) { // it would delay every probe by seconds
			d.damage.Note(state.Check(true))
		}
	}
	return err
}

// restoreIdentity rewrites an identity whose copies are both on bad sectors, and reports whether this is that case: the disk has
// stayed mounted, and delivers the owner record.
func (d *Drive) restoreIdentity() bool {
	s, records := d.session.Load(), recordsOf(osfs.Uncached(d.fs), d.opts.Path)
	if s == nil || s.lock == nil || d.traits().Shared || osfs.LockIsStale(s.lock) || records.Owner.LoadFirst().Err != nil {
		return false
	}
	d.recordsMu.Lock()
	defer d.recordsMu.Unlock()
	_ = records.Identity.Write(identity.Append(nil, d.identity)) // or the next probe tries again
	return true
}

func (d *Drive) mayRepair() bool { return !d.opts.ReadOnly && d.ownership.TakeoverError() == nil }

// releaseAfter ends s if err, the result of a probe, shows an outage. It then returns fsapi.NoDevice, and otherwise err.
func (d *Drive) releaseAfter(s *session, err error) error {
	switch {
	case outOfDescriptors(err):
		d.handles().closeAll()
		return err
	case fsapi.IsMediaError(err) && !d.traits().Shared:
		err = fsapi.Codef(fsapi.NoDevice, fsapi.CodeMediaError, "the disk is unplugged or has failed: %v", err)
	case fsapi.KindOf(err) == fsapi.NoDevice:
	case fsapi.IsMediaError(err), fsapi.FailureOf(err) == fsapi.FailureUnavailable:
		err = fsapi.Errorf(fsapi.NoDevice, "%v", err)
	default:
		return err
	}
	d.release(s)
	return err
}

func outOfDescriptors(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// probeBytes is more than any file system stores in its metadata.
const probeBytes = 68 << 10

// probeSample is how many bytes of the probe file one probe compares.
const probeSample = 32

// probeContent returns the first n bytes of the probe file, which cannot be compressed.
func probeContent(n int64) []byte {
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data) // never fails
	return data
}

// checkProbeFile returns an error if the device does not respond. A bad sector in the file is not that.
func (d *Drive) checkProbeFile() error {
	err := d.readProbeFile(0)
	if !fsapi.IsDamage(err) && !isEOF(err) {
		return err
	}
	err, written := d.readProbeFile(probeBytes-probeSample), error(fsapi.ReadOnly)
	if d.mayRepair() {
		written = d.writeProbeFile()
	}
	if written == nil {
		err = d.readProbeFile(0)
	}
	if err == nil || kindOf(written) == fsapi.NoSpace {
		return nil
	}
	return fsapi.Codef(fsapi.IO, fsapi.CodeMediaError, "%v", err)
}

func (d *Drive) readProbeFile(off int64) error {
	f, err := d.fs.OpenFile(d.private(probeFile), os.O_RDONLY|osfs.NoCache, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	got := make([]byte, probeSample)
	// Without its disk, exfat-fuse answers a read with the bytes of the one before, which may be the identity.
	if _, err = f.ReadAt(got, off); err == nil && !bytes.HasSuffix(probeContent(off+probeSample), got) {
		return fsapi.Errorf(fsapi.Corrupt, "%s has other bytes than were written", f.Name())
	}
	return err
}

func (d *Drive) writeProbeFile() error {
	d.recordsMu.Lock()
	defer d.recordsMu.Unlock()
	return osfs.ReplaceFile(d.fs, d.private(probeFile), probeContent(probeBytes), 0o600)
}

// wrapError classifies the error of a call, and adds the names of the drive and blob. An error says something about the blob
// only if the device answers a probe afterwards.
func (d *Drive) wrapError(err error, verb, name string) error {
	var outage error
	_, fromKernel := errors.AsType[syscall.Errno](err)
	switch kind := kindOf(err); {
	case kind == fsapi.NotExist && strings.HasPrefix(name, drive.ClaimPrefix): // these are polled
		outage = d.confirmAbsence()
	case errors.Is(err, syscall.EROFS) && d.traits().Union == nil: // a union may have read-only branches
		d.release(d.session.Load())
		outage = d.probe() // ext4 turns read-only as soon as its disk has gone
	case kind == fsapi.NotExist, fromKernel && kind != fsapi.NoSpace, fsapi.IsMediaError(err), errors.Is(err, errNoDirectory):
		outage = d.probe()
	}
	return d.describe(cmp.Or(outage, err), verb, name)
}

// describe gives an error its kind, and adds the names of the drive and blob. It does not probe. nil stays nil.
func (d *Drive) describe(err error, verb, name string) error {
	if err == nil {
		return nil
	}
	kind, call := kindOf(err), "drive "+d.info.Label()+": "+drive.DescribeCall(verb, name)
	switch {
	case kind == fsapi.NotExist && name != "":
		return fsapi.Errorf(kind, "%s: no such blob", call)
	case fsapi.IsMediaError(err) && errors.Is(err, syscall.EIO) && d.traits().Soft:
		err = fsapi.Errorf(kind, "%v, which on this mount can be a timeout", err)
	}
	return fsapi.Errorf(kind, "%s: %w", call, err)
}

// retry makes a call that changes nothing. If it fails although the drive is there, it is made again on a newly opened file: the
// old one may be from before an outage that nobody saw.
func (d *Drive) retry(verb, name string, call func(again bool) error) error {
	s := d.session.Load()
	err := call(false)
	if err == nil || isEOF(err) && d.traits().Type != "fuseblk" { // see confirmAbsence
		return err
	}
	check := d.probe
	switch {
	case d.releaseIfStale(s), isEOF(err):
	case osfs.Absent(err):
		check = d.checkMounted
	default:
		d.handles().closeAll()
	}
	if outage := check(); outage != nil {
		return d.describe(outage, verb, name)
	}
	began := time.Now()
	if err = call(true); err == nil || isEOF(err) {
		return err
	}
	if t := d.traits(); errors.Is(err, syscall.EIO) && t.Soft && t.Type != rclone && time.Since(began) < shortestTimeout {
		err = fsapi.Codef(fsapi.IO, fsapi.CodeMediaError, "%v", err) // the file server's own answer
	}
	return d.wrapError(err, verb, name)
}

const (
	// shortestTimeout is that of an NFS mount with timeo=1 and retrans=1.
	shortestTimeout = 200 * time.Millisecond
	// rclone is the device.Traits.Type of a mount that turns every error of its remote into EIO.
	rclone = "fuse.rclone"
)

// kindOf classifies an error from osfs. The default is fsapi.IO.
func kindOf(err error) fsapi.Kind {
	switch {
	case osfs.Absent(err):
		return fsapi.NotExist
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return fsapi.NoSpace
	case errors.Is(err, syscall.ETIMEDOUT):
		return fsapi.TimedOut
	}
	return cmp.Or(fsapi.KindOf(err), fsapi.IO)
}
