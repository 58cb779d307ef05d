// Package kit is the recovery kit: one page of text with all that a recovery needs when the machine is gone.
//
// It owns: the page, and the code on it, which is all that a program reads; docs/internals/formats.md describes
// it. It must not know how a kit is issued, nor how a store is recovered. It does no I/O.
package kit

import (
	"net/url"
	"strings"

	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/core/api"
)

// Kit is what the code of a recovery kit holds.
type Kit struct {
	Store identity.StoreID
	Key   keyring.RecoveryKey
	// Engine is the bucket or TiKV cluster that holds the metadata. Where is "" if the drives have it.
	Engine  Place
	Lease   bool // engine.single_writer_lease
	Cluster bool // the store had several nodes
	Drives  []Place
}

// Place is a drive, or the engine.
type Place struct {
	Name  string
	Where string         // an absolute path or a URL
	Keys  api.BucketKeys // zero: the kit has none
}

// FileName is the name to save a kit under.
func (k *Kit) FileName() string { return "strake-recovery-kit-" + k.Key.ID() + ".txt" }

// Variables of the environment in which the clients of buckets look for keys.
const (
	awsKeyEnv    = "AWS_ACCESS_KEY_ID"
	awsSecretEnv = "AWS_SECRET_ACCESS_KEY"
	awsTokenEnv  = "AWS_SESSION_TOKEN"
	azureKeyEnv  = "AZURE_STORAGE_KEY"
)

// KeysIn returns the lasting keys that an environment has for a bucket; zero: none.
func KeysIn(getenv func(string) string, where string) api.BucketKeys {
	u, err := url.Parse(where)
	switch {
	case err != nil:
	case u.Scheme == "s3" && !u.Query().Has("profile") && getenv(awsTokenEnv) == "" && getenv(awsKeyEnv) != "" && getenv(awsSecretEnv) != "":
		return api.BucketKeys{AccessKey: getenv(awsKeyEnv), SecretKey: getenv(awsSecretEnv)}
	case u.Scheme == "az" && u.Query().Has("account") && getenv(azureKeyEnv) != "":
		return api.BucketKeys{AccessKey: u.Query().Get("account"), SecretKey: getenv(azureKeyEnv)}
	}
	return api.BucketKeys{}
}

// Env returns the environment in which KeysIn finds the keys of a place.
func (p *Place) Env() map[string]string {
	switch {
	case p.Keys.SecretKey == "":
		return nil
	case strings.HasPrefix(p.Where, "az:"):
		return map[string]string{azureKeyEnv: p.Keys.SecretKey}
	}
	return map[string]string{awsKeyEnv: p.Keys.AccessKey, awsSecretEnv: p.Keys.SecretKey}
}

// LacksKeys reports whether a place is a bucket at a provider, for which the kit has no keys.
func (p *Place) LacksKeys() bool {
	scheme, _, isURL := strings.Cut(p.Where, "://")
	return isURL && scheme != "file" && scheme != "tikv" && p.Keys.SecretKey == ""
}
