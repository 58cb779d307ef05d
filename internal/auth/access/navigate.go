package access

import (
	"context"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/auth/iam"
)

// NavigablePrefixes returns a substitute listing for a user who may not list prefix: the sorted prefixes one level down that
// lead to their private folder or to folders shared with them. prefix is empty or ends in a slash.
func (b *Bucket) NavigablePrefixes(who *iam.Identity, prefix string, conditions map[string][]string) (next []string) {
	if located, err := b.Locate(who); err == nil { // else May refuses them
		who = located
	}
	var folders []iam.Folder
	if home, ok := who.Home(); ok {
		folders = append(folders, home)
	}
	for _, sh := range who.Shared() {
		folders = append(folders, sh.Folder)
	}
	for _, f := range folders {
		rest, leads := strings.CutPrefix(f.Prefix(), prefix)
		if f.Bucket != b.Name || !leads || rest == "" {
			continue
		}
		there := mergeConditions(conditions, map[string][]string{})
		there["s3:prefix"] = []string{f.Prefix()}
		if b.May(who, &iam.Request{Action: ListBucket, Resource: b.Name, Context: there}, false) == nil {
			next = append(next, prefix+rest[:strings.IndexByte(rest, '/')+1])
		}
	}
	slices.Sort(next)
	return slices.Compact(next)
}

// ReachesVolume reports whether a user might have any access to a volume, which must not be the default one.
func (c *Checker) ReachesVolume(ctx context.Context, who *iam.Identity, volume string) bool {
	b, err := c.bucketIn(ctx, volume, volume)
	return err == nil && (b.Reachable(who) || b.May(who, &iam.Request{Action: ListBucket, Resource: volume}, false) == nil)
}
