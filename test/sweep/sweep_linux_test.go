package sweep

import (
	"flag"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

var (
	all  = flag.Bool("all", false, "try every fault on every file, as a nightly run does")
	turn = flag.Int("turn", -1, "try each kind of file after every end, with a fault that this number selects")
	nth  = flag.Int("nth", 1, "run only every nth trial, beginning with a random one")
)

// layout is a way to keep data. Drives and nodes of one kind are alike, so only the first gets faults.
type layout struct {
	nodes  []string // the configuration of each
	copies string
	places []string // the directories that get faults
	// spare is a drive that the store can do without once the faults are repaired. If there is none, segments exist once.
	spare string
	// CI tries the kinds of files that match ciFiles after ciEnd. Other layouts cover the rest.
	ciFiles string
	ciEnd   end
}

func drives(names ...string) (config string) {
	for _, name := range names {
		config += fmt.Sprintf("[[drive]]\nname = %q\npath = \"ROOT/%s\"\nreserve = \"4MiB\"\n", name, name)
	}
	return config
}

func TestOneDrive(t *testing.T) {
	sweep(t, layout{nodes: []string{drives("a")}, copies: "hot:1", places: []string{"a", "data0"}, ciFiles: ".", ciEnd: killed})
}

func TestMirror(t *testing.T) {
	sweep(t, layout{nodes: []string{drives("a", "b")}, copies: "hot:2", places: []string{"a", "data0"}, spare: "b", ciFiles: "^a/(seg|meta)", ciEnd: lost})
}

func TestShards(t *testing.T) {
	sweep(t, layout{nodes: []string{drives("a", "b", "c")}, copies: "hot:2+1", places: []string{"a", "data0"}, spare: "c", ciFiles: "^a/shd", ciEnd: stopped})
}

func TestDiskAndBucket(t *testing.T) {
	config := drives("a") + "[[drive]]\nname = \"bucket\"\npath = \"file://ROOT/bucket\"\ntier = \"cold\"\n"
	sweep(t, layout{nodes: []string{config}, copies: "hot:1:evictable,cold:1", places: []string{"a", "bucket", "data0"}, spare: "a", ciFiles: "^bucket/", ciEnd: stopped})
}

func TestBucketStore(t *testing.T) {
	sweep(t, layout{nodes: []string{"[engine]\nkind = \"bucket\"\nurl = \"file://ROOT/bucket\"\n"}, copies: "hot:1", places: []string{"bucket", "data0"}, ciFiles: "^bucket/(keys|meta)", ciEnd: lost})
}

func TestThreeVoters(t *testing.T) {
	l := layout{copies: "hot:2", places: []string{"a", "data0"}, spare: "c", ciFiles: "^data0/(cluster|raft)", ciEnd: killed}
	for i, drive := range []string{"a", "b", "c"} {
		l.nodes = append(l.nodes, fmt.Sprintf("[cluster]\nname = \"n%d\"\nlisten = \"127.0.0.1:75%d0\"\n", i, i)+drives(drive))
	}
	sweep(t, l)
}

// end is what happened to the servers before the fault.
type end string

const (
	stopped end = "stopped"
	killed  end = "killed"
	lost    end = "lost" // killed, and their data directories are gone: the first step is a recovery
)

func sweep(t *testing.T, l layout) {
	harness.Slow(t)
	harness.Root(t)
	program, ends := harness.Program(t), []end{l.ciEnd}
	full := *all || harness.Nightly()
	if full || *turn >= 0 {
		ends, l.ciFiles = []end{stopped, killed, lost}, "."
	}
	for i, how := range ends {
		t.Run(string(how), func(t *testing.T) {
			s := newStore(t, program, l, how)
			files := s.storedFiles(how)
			trials := s.oneOfEachKind(files, max(*turn, 0)+i)
			if full {
				trials = s.everyFault(files)
			}
			if len(trials) == 0 {
				t.Fatalf("none of %q is tried", files)
			}
			for n := rand.N(*nth); n < len(trials); n += *nth {
				faults := trials[n]
				t.Run(strings.Trim(fmt.Sprint(faults), "[]"), func(t *testing.T) {
					s.t, s.servers = t, nil
					(&trial{store: s, faults: faults}).check(how)
				})
			}
		})
	}
}

func (s *store) storedFiles(how end) (files []string) {
	s.must(fs.WalkDir(os.DirFS(s.root), ".", func(path string, e fs.DirEntry, err error) error {
		// The only drive's copy of the metadata is the second one: with the data directory, that makes two faults.
		last := how == lost && s.spare == "" && (strings.HasPrefix(path, "a/meta/b/") || strings.HasPrefix(path, "a/meta/c/"))
		if err == nil && e.Type().IsRegular() && slices.Contains(s.places, damage{file: path}.place()) && !last {
			files = append(files, path)
		}
		return err
	}))
	return files
}

var numbers = regexp.MustCompile(`\b[0-9a-f]{2}\b|[0-9a-f]{6,}`)

// kind is the name of a file without its numbers. A file and its second copy are of one kind.
func kind(file string) string {
	return strings.TrimSuffix(numbers.ReplaceAllString(file, "N"), ".copy")
}

// original returns the object of which file is the second copy in a bucket store, or else file. No store survives
// the loss of both.
func original(file string) string { return strings.Replace(file, "/copy/", "/", 1) }

// oneOfEachKind gives the last file of each kind, which is the newest of a log, a fault that depends only on the kind and turn.
func (s *store) oneOfEachKind(files []string, turn int) (trials [][]damage) {
	seen, wanted := map[string]bool{}, regexp.MustCompile(s.ciFiles)
	for _, file := range slices.Backward(files) {
		if k := kind(file); !seen[k] && wanted.MatchString(file) && !strings.HasSuffix(file, ".copy") {
			seen[k] = true
			faults := s.faultsOf(file)
			trials = append(trials, []damage{{file, faults[(len(k)+turn)%len(faults)]}})
		}
	}
	return trials
}

// everyFault returns all single faults, and at night also random pairs on one drive that hit different kinds of files.
func (s *store) everyFault(files []string) (trials [][]damage) {
	var onDrives []damage
	for _, file := range files {
		for _, f := range s.faultsOf(file) {
			d := damage{file, f}
			if trials = append(trials, []damage{d}); d.place() != "data0" && f != unreadable {
				onDrives = append(onDrives, d)
			}
		}
	}
	for range harness.Size(0, 40) {
		a, b := onDrives[rand.N(len(onDrives))], onDrives[rand.N(len(onDrives))]
		if a.place() == b.place() && kind(a.file) != kind(b.file) && original(a.file) != original(b.file) {
			trials = append(trials, []damage{a, b})
		}
	}
	return trials
}
