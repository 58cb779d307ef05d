package buckets

import (
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

// TestLifeWithWrongAnswers takes a store through its life behind a proxy that gives one wrong answer. The nightly run has
// every answer, service and layout.
func TestLifeWithWrongAnswers(t *testing.T) {
	harness.Slow(t)
	harness.FUSE(t)
	t.Parallel()
	services, layouts, answers := []string{"s3", "gcs", "azure"}, []string{"store", "drive"}, servers.WrongAnswers()
	maps.Copy(answers, servers.DamagedAnswers())
	if !harness.Nightly() {
		services, layouts, answers = services[:1], layouts[:1], map[string]servers.Rule{"empty 200": answers["empty 200"]}
	}
	for _, name := range services {
		t.Run(name, func(t *testing.T) {
			service := servers.Services()[name](t)
			var lives errgroup.Group
			lives.SetLimit(4) // they mostly wait, but on a busy machine more make Azurite time out
			for name, answer := range answers {
				for _, layout := range layouts {
					lives.Go(func() error {
						t.Run(layout+" "+name, func(t *testing.T) { liveWithWrongAnswer(t, service, layout, name, answer) })
						return nil
					})
				}
			}
			lives.Wait()
		})
	}
}

// wrongProxy answers the first request of each kind wrongly, in each step of a test. During an outage it answers all so.
type wrongProxy struct {
	kindOf func(*http.Request) string

	mu          sync.Mutex
	outage      bool
	inStep, hit []string // kinds that were answered wrongly
}

func (p *wrongProxy) selects(r *http.Request) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	kind := p.kindOf(r)
	if slices.Contains(p.inStep, kind) {
		return p.outage
	}
	p.inStep, p.hit = append(p.inStep, kind), append(p.hit, kind)
	return true
}

// step begins the next step, and returns the kinds that were hit so far.
func (p *wrongProxy) step(outage bool) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.outage, p.inStep = outage, nil
	return p.hit
}

var (
	falseWords = regexp.MustCompile(`(?i)damaged|corrupt|(is|are|was|were|copies) lost|missing|from a backup|is full|taken over|permission|no such`)
	hypotheses = regexp.MustCompile(`(?m)nothing is damaged|^risk: .*|^ +if .*`)
	trueCause  = regexp.MustCompile(`not from the storage service|not a listing|Hiccup|try again`)
)

// save returns a command that writes and syncs a file. If this process had the file open, each of its children would close
// it during its exec, and could wait there for an outage to end.
func save(s *fullStore, name string) *exec.Cmd {
	return exec.Command("dd", "if="+tempFile(s.t, string(contentOf(name))), "of="+s.dir+"/"+name, "bs=1M", "conv=fsync")
}

func liveWithWrongAnswer(t *testing.T, service servers.Service, layout, name string, answer servers.Rule) {
	bucket, proxy := strings.ToLower(layout+"-"+strings.ReplaceAll(name, " ", "-")), &wrongProxy{kindOf: service.KindOf}
	service.Create(t, bucket)
	at := service.Like(t, bucket, servers.When(proxy.selects, answer))
	if strings.HasPrefix(at.URL, "gs:") { // a short part is sent with the completion
		at.URL += "&part-size=2097152"
	}
	s := &fullStore{machine: newMachine(t, append(at.Env(), "STRAKE_PASSWORD_FILE="+tempFile(t, "the password of the store"))...)}
	status := func() string {
		out, _ := s.try("status") // it exits with an error code for its problems
		if word := falseWords.FindString(hypotheses.ReplaceAllString(out, "")); word != "" {
			t.Fatalf("status says %q:\n%s", word, out)
		}
		return out
	}
	if layout == "store" {
		s.flags = []string{"--bucket", at.URL}
	}
	s.serve()
	if layout == "drive" {
		s.run("drive", "add", "cloud", at.URL, "--tier=cold")
		s.run("policy", "set", "/", "ack=remote", "copies=cold:1")
	}
	proxy.step(false)
	must(t, save(s, "before").Run())
	must(t, save(s, "deleted").Run())

	outage := servers.DamagedAnswers()[name] == nil // those let some requests succeed
	proxy.step(outage)
	synced := make(chan error, 1)
	dd := save(s, "during")
	go func() { synced <- dd.Run() }()
	harness.Eventually(t, "status names the cause", func() error {
		if outage && len(synced) > 0 {
			t.Fatalf("fsync has returned during the outage: %v", <-synced)
		}
		if out := status(); outage && !trueCause.MatchString(out) {
			time.Sleep(time.Second) // each try starts a process
			return fmt.Errorf("it prints %s", out)
		}
		return nil
	})
	proxy.step(false)
	must(t, <-synced)

	must(t, os.Remove(s.dir+"/deleted"))
	for _, command := range []string{"trash empty", "gc --now", "job start scrub deep --wait --yes"} {
		proxy.step(false)
		harness.Eventually(t, command, func() error { // gc fails until the metadata copies are up to date
			_, err := s.try(strings.Fields(command)...)
			status()
			return err
		})
	}
	must(t, save(s, "after").Run())
	if s.server.Kill(); layout == "store" {
		s.destroy()
	}
	proxy.step(false)
	s.serve()
	proxy.step(false)
	s.wantIntact("before", "during", "after")
	s.run("fsck", "--online", "--deep")
	status()
	hit := proxy.step(false)
	for _, kind := range service.Kinds {
		if outage && kind != "lifecycle" && !slices.Contains(hit, kind) { // the bucket has no versions to expire
			t.Errorf("no request of the kind %q was answered wrongly", kind)
		}
	}
}
