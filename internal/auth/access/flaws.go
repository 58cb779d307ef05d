package access

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
)

// rescanAfter is how often the buckets are searched for policies with a dead Deny. The doors refuse new ones, so they come only
// from an earlier release, a restore or an extended attribute.
const rescanAfter = time.Hour

// flawedBuckets remembers the result of the last search.
type flawedBuckets struct {
	mu      sync.Mutex
	scanned time.Time
	list    []bucketKey
}

// PolicyProblems reports the stored policies that have a Deny which can never match. volumes are those that this server
// holds. The policies of users go with the default volume.
func (c *Checker) PolicyProblems(ctx context.Context, volumes []string) (out []problem.Problem) {
	const kind = "deny_never_matches"
	if c.users != nil && slices.ContainsFunc(volumes, c.isDefault) {
		for _, name := range c.users.Policies() {
			if why := deadDenials(c.users.Flaws(name)); why != "" {
				out = append(out, problem.New(kind, problem.Warning, "policy "+name, "access policy %s: %s", name, why).
					WithAdvice("Correct or remove the statement: %s prints the policy.", shell.Inline("strake access-policy show %s", name)))
			}
		}
	}
	for _, key := range c.findFlawedBuckets(ctx, volumes) {
		if why := c.deadDenialsOf(ctx, key); why != "" {
			out = append(out, problem.New(kind, problem.Warning, "bucket "+key.name, "the policy of bucket %s: %s", key.name, why).
				WithAdvice("Correct or remove the statement: %s prints the policy.", shell.Inline("aws s3api get-bucket-policy --bucket %s", key.name)))
		}
	}
	return out
}

func deadDenials(flaws []iam.Flaw) string {
	var texts []string
	for _, f := range flaws {
		if f.DeadDeny {
			texts = append(texts, f.Text)
		}
	}
	return strings.Join(texts, "; ")
}

// deadDenialsOf returns "" for a bucket that cannot be read. Its requests report that.
func (c *Checker) deadDenialsOf(ctx context.Context, key bucketKey) string {
	b, err := c.bucketIn(ctx, key.volume, key.name)
	if err != nil {
		return ""
	}
	return deadDenials(b.policy.Flaws())
}

// findFlawedBuckets returns the buckets that had a dead Deny at the last search.
func (c *Checker) findFlawedBuckets(ctx context.Context, volumes []string) []bucketKey {
	f := &c.flawed
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Since(f.scanned) < rescanAfter {
		return f.list
	}
	var list []bucketKey
	for _, volume := range volumes {
		names := []string{volume}
		if c.isDefault(volume) {
			var err error
			if names, err = c.directoriesWithPolicy(ctx); err != nil {
				return f.list // the next call tries again
			}
		}
		for _, name := range names {
			if key := (bucketKey{volume, name}); c.deadDenialsOf(ctx, key) != "" {
				list = append(list, key)
			}
		}
	}
	if ctx.Err() == nil {
		f.scanned, f.list = time.Now(), list
	}
	return f.list
}

// directoriesWithPolicy lists the buckets of the default volume that have a policy.
func (c *Checker) directoriesWithPolicy(ctx context.Context) (names []string, err error) {
	fs, _, err := c.volumes.Volume("")
	if err != nil {
		return nil, err
	}
	root, err := fs.OpenDir(ctx, &fsapi.Cred{NoAtime: true}, fsapi.RootIno)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	err = root.ReadNames(ctx, "", PolicyXattr, func(e fsapi.Dirent, policy []byte) bool {
		if len(policy) > 0 {
			names = append(names, e.Name)
		}
		return true
	})
	return names, err
}
