package minio

import (
	"slices"
	"testing"

	"github.com/strakefs/strake/internal/auth/iam"
)

// from is the export without the root user, as strake migrate imports it from a source.
func from(t *testing.T, source string) *iam.Import {
	t.Helper()
	im, err := Read(exported(t), Options{})
	must(t, err)
	im.Source = source
	return im
}

func userOf(im *iam.Import, name string) *iam.ImportedUser {
	return &im.Users[slices.IndexFunc(im.Users, func(u iam.ImportedUser) bool { return u.Name == name })]
}

func keyOf(im *iam.Import, id string) *iam.ImportedKey {
	return &im.Keys[slices.IndexFunc(im.Keys, func(k iam.ImportedKey) bool { return k.ID == id })]
}

func works(t *testing.T, table *iam.Table, want bool, ids ...string) {
	t.Helper()
	for _, id := range ids {
		if _, _, err := table.Key(id); (err == nil) != want {
			t.Errorf("the key %s: %v, want that it works: %v", id, err, want)
		}
	}
}

func TestFollowDeletions(t *testing.T) {
	r := records{}
	table := open(t, r)
	into(t, read(t), table, "") // strake user import, with the root user
	into(t, from(t, "old"), table, "")
	_, err := table.CreateKey(t.Context(), iam.AccessKey{ID: "made-here", User: "alice"})
	must(t, err)
	without := func(source string) *iam.Import {
		im := from(t, source)
		im.Users = slices.DeleteFunc(im.Users, func(u iam.ImportedUser) bool { return u.Name == "dave" })
		im.Keys = slices.DeleteFunc(im.Keys, func(k iam.ImportedKey) bool { return k.User == "dave" || k.ID == "alice-get" })
		im.Replace = true
		return im
	}
	dry := without("old")
	dry.DryRun = true
	want(t, into(t, dry, table, iam.Disabled), "user dave", "key alice-get", "key dave")
	want(t, into(t, without("another"), table, iam.Disabled))
	works(t, table, true, "dave", "alice-get")

	into(t, without("old"), table, "")
	table = open(t, r)
	works(t, table, false, "dave", "alice-get")
	works(t, table, true, "alice", "made-here", "rootuser", "root-get")
	want(t, into(t, from(t, "old"), table, iam.Replaced), "user dave", "key dave", "key alice-get")
	works(t, table, true, "dave", "alice-get")
}

func TestFollowChanges(t *testing.T) {
	table := open(t, records{})
	into(t, from(t, "old"), table, "")
	must(t, table.DisableKey(t.Context(), "alice-get", true))
	must(t, table.SetUser(t.Context(), "dave", func(u *iam.User) { u.Policies = []string{"readonly"} }))

	im := from(t, "old")
	keyOf(im, "alice-all").Secret = "another-secret"
	userOf(im, "dave").Disabled = true                         // changed on both sides
	userOf(im, "minio-admin").Policies = []string{"not-known"} // cannot be carried
	for i := range im.Policies {
		im.Policies[i].Text = []byte(`{"Statement":{"Effect":"Allow","Action":"s3:GetObject","Resource":"arn:aws:s3:::other/*"}}`)
	}
	want(t, into(t, im, table, iam.LeftOut), "user minio-admin", "user dave", "key admin", "key dave", "key alice-get", "key root-get")
	works(t, table, false, "dave", "admin", "alice-get")
	secret, who, err := table.Key("alice-all")
	if must(t, err); secret != "another-secret" || may(who, "s3:GetObject", "team/f") || !may(who, "s3:GetObject", "other/f") {
		t.Errorf("alice-all has the secret %q and the rights %s", secret, rights(who))
	}
}

// Users of 'strake user import' may be those of another server.
func TestFollowLeavesOtherImports(t *testing.T) {
	table := open(t, records{})
	into(t, read(t), table, "")
	want(t, into(t, &iam.Import{Source: "another", Replace: true}, table, iam.Disabled))
	works(t, table, true, "alice", "dave")
}

func TestFollowPolicyThatIsLeftOut(t *testing.T) {
	table := open(t, records{})
	with := func(text string) *iam.Import {
		return &iam.Import{
			Source: "old", Policies: []iam.ImportedPolicy{{Name: "p", Text: []byte(text)}},
			Groups: []iam.ImportedGroup{{Group: iam.Group{Name: "g", Policies: []string{"p"}}}},
			Users:  []iam.ImportedUser{{User: iam.User{Name: "ann", Groups: []string{"g"}}}},
			Keys:   []iam.ImportedKey{{AccessKey: iam.AccessKey{ID: "ann", User: "ann", Secret: "ann-secret"}}},
		}
	}
	into(t, with(everything), table, "")
	into(t, with(`{"Statement":[{"Effect":"Perhaps"}]}`), table, "")
	works(t, table, false, "ann")
	into(t, with(everything), table, "")
	works(t, table, true, "ann")
}
