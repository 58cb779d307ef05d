//go:build linux

package closedfiles

import (
	"bufio"
	"bytes"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"
)

// job is one run of a program on a mount.
type job struct {
	program
	mount  *mount
	dir    string // the destination, relative to workDir
	source string // a local directory
	files  []*file
	asUser bool // otherwise as root

	began time.Time
	done  chan struct{}
	// These are valid once done is closed.
	err    error
	stderr bytes.Buffer

	mu      sync.Mutex
	started []string // names that the program has printed, in order; guarded by mu

	// crashed is set if the process of the job's mount was killed. D33 then covers only the files in settled.
	crashed bool
	settled []*file
}

// prepare creates the sources, and the destination with its old files below work.
func (j *job) prepare(work string) error {
	destination := filepath.Join(work, j.dir)
	for _, f := range j.files {
		if err := f.create(j.source, f.data); err != nil {
			return err
		}
		if f.old == nil {
			continue
		}
		if err := f.create(destination, f.old); err != nil {
			return err
		}
	}
	return nil
}

// steps returns how often start calls progress.
func (j *job) steps() int { return len(j.files) + 1 }

// start runs the program in the background. It calls progress before each file, and when the program has ended.
func (j *job) start(progress func()) error {
	cmd := exec.Command("sh", "-c", j.script, filepath.Join(j.mount.work, j.dir))
	cmd.Dir, cmd.Stderr, cmd.Env = j.source, &j.stderr, []string{"PATH=" + os.Getenv("PATH"), "LC_ALL=C"}
	if j.asUser {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: userID, Gid: groupID}}
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	j.began = time.Now()
	if err := cmd.Start(); err != nil {
		return err
	}
	go func() {
		left := j.steps()
		for lines := bufio.NewScanner(stdout); lines.Scan(); {
			if j.noteStart(fileName.FindString(lines.Text())) {
				left--
				progress()
			}
		}
		j.err = cmd.Wait()
		close(j.done)
		for range left {
			progress()
		}
	}()
	return nil
}

// noteStart records a name from the program's output, and reports whether it is new.
func (j *job) noteStart(name string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	if name == "" || slices.Contains(j.started, name) {
		return false
	}
	j.started = append(j.started, name)
	return true
}

func (j *job) ended() bool {
	select {
	case <-j.done:
		return true
	default:
		return false
	}
}

// finished reports whether the program is done with a file. For one that keeps its sources, that includes failures.
func (j *job) finished(f *file) bool {
	ended := j.ended()
	if ended && j.err == nil {
		return true
	}
	if j.moves {
		_, err := os.Lstat(filepath.Join(j.source, f.path))
		return errors.Is(err, fs.ErrNotExist)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	i := slices.Index(j.started, f.name())
	return i >= 0 && (ended || i < len(j.started)-1)
}

// settle records the files that the program has finished by now.
func (j *job) settle() {
	j.settled = slices.DeleteFunc(slices.Clone(j.files), func(f *file) bool { return !j.finished(f) })
}
