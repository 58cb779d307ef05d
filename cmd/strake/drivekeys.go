package main

import (
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// bucketKeyFlags give the credentials of a bucket. There is no flag for the secret itself, because other users can
// read command lines.
type bucketKeyFlags struct {
	AccessKey     string `help:"Access key of the bucket; for Azure, the storage account. The secret key is asked for. Both are tested, and stored encrypted in the server." placeholder:"ID"`
	SecretKeyFile string `help:"File that holds the secret key, where it cannot be asked for." type:"path" placeholder:"FILE"`
}

// keys returns the keys that were given; nil: none.
func (f *bucketKeyFlags) keys() (*api.BucketKeys, error) {
	if f.AccessKey == "" {
		if f.SecretKeyFile != "" {
			return nil, fsapi.Errorf(fsapi.Invalid, "--secret-key-file needs --access-key, too")
		}
		return nil, nil // the server looks for credentials by itself
	}
	secret, err := f.secret()
	return &api.BucketKeys{AccessKey: f.AccessKey, SecretKey: secret}, err
}

func (f *bucketKeyFlags) secret() (string, error) {
	secret, err := readPassword(f.SecretKeyFile, "Secret key of the bucket: ", "--secret-key-file")
	return strings.TrimSpace(secret), err
}
