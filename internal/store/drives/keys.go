package drives

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/backend/object/url"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/backoff"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/sealed"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/store/datadir"
)

// The credentials of a bucket are stored in its drive record, encrypted: a format version byte, a random salt,
// and the JSON of api.BucketKeys under AES-256-GCM.
const (
	keysForm    = 1
	keysSaltLen = 32
	keysInfo    = "strake bucket keys v1"
)

// maxKeyLen bounds an access key and a secret key, in bytes.
const maxKeyLen = 1024

// SealKeys returns keys as meta.DriveRecord.Keys holds them, encrypted under the store key.
func SealKeys(storeKey []byte, keys api.BucketKeys) string {
	salt := make([]byte, keysSaltLen)
	rand.Read(salt)
	return sealKeys(storeKey, salt, keys)
}

// sealKeys is SealKeys with a salt, which must never be used for other keys.
func sealKeys(storeKey, salt []byte, keys api.BucketKeys) string {
	plain, err := json.Marshal(keys) // sealed below
	if err != nil {
		panic(err) // two strings
	}
	defer clear(plain)
	head := append([]byte{keysForm}, salt...)
	return string(sealed.Cipher(storeKey, salt, keysInfo).Seal(head, sealed.Nonce(0, true), plain, nil))
}

// OpenKeys returns the stored keys of a drive; nil: it has none. Keys that cannot be read are
// fsapi.Corrupt, and never taken for none: the drive would be opened with other credentials.
func OpenKeys(storeKey []byte, rec meta.DriveRecord) (*api.BucketKeys, error) {
	if rec.Keys == "" {
		return nil, nil // having none is no error
	}
	var keys api.BucketKeys
	if b := []byte(rec.Keys); len(b) > 1+keysSaltLen && b[0] == keysForm {
		plain, err := sealed.Cipher(storeKey, b[1:1+keysSaltLen], keysInfo).Open(nil, sealed.Nonce(0, true), b[1+keysSaltLen:], nil)
		defer clear(plain)
		if err == nil && json.Unmarshal(plain, &keys) == nil {
			return &keys, nil
		}
	}
	return nil, fsapi.Errorf(fsapi.Corrupt, "the stored keys of drive %s cannot be read: give them again with %s",
		rec.Name, shell.Inline("strake drive set %s --access-key ID", rec.Name))
}

// StoredKeys is OpenKeys with the key of this store.
func (t *Table) StoredKeys(rec meta.DriveRecord) (*api.BucketKeys, error) {
	if rec.Keys == "" {
		return OpenKeys(nil, rec)
	}
	return OpenKeys(t.n.Keys.StoreKey(), rec)
}

// OpenBucket opens the object store at a URL. With keys, no other credentials are looked for; with
// nil, those are used that the provider's own tools would find.
func OpenBucket(ctx context.Context, where string, keys *api.BucketKeys, o provider.Options) (object.Store, error) {
	return OpenBucketOn(ctx, datadir.Machine{}, where, keys, o)
}

// OpenBucketOn is OpenBucket on a machine that may be simulated.
func OpenBucketOn(ctx context.Context, m datadir.Machine, where string, keys *api.BucketKeys, o provider.Options) (object.Store, error) {
	var secrets url.Secrets
	if keys != nil {
		if err := checkKeys(where, *keys); err != nil {
			return nil, err
		}
		secrets = url.Secrets{AccessKey: keys.AccessKey, SecretKey: keys.SecretKey, AccountKey: keys.SecretKey}
	}
	o.LongLived = func(key string) bool { // copies of the metadata are replaced within days
		return strings.HasPrefix(key, blob.SegmentPrefix) || strings.HasPrefix(key, blob.ShardPrefix)
	}
	return m.OpenBucket(ctx, where, secrets, o)
}

// checkKeys refuses keys that are incomplete, or that a place has no use for.
func checkKeys(where string, keys api.BucketKeys) error {
	switch {
	case strings.HasPrefix(where, "gs://"):
		return fsapi.Errorf(fsapi.Invalid, "a gs:// drive takes the file of a service account, with credentials=FILE in its URL. "+
			"To store an HMAC key instead, use 'strake setup --provider gcs'")
	case !strings.HasPrefix(where, "s3://") && !strings.HasPrefix(where, "az://"):
		return fsapi.Errorf(fsapi.Invalid, "only a bucket with an s3:// or az:// URL has keys")
	}
	for _, k := range []struct{ field, what, value string }{{"access_key", "access key", keys.AccessKey}, {"secret_key", "secret key", keys.SecretKey}} {
		if k.value == "" {
			return fsapi.InField(k.field, fsapi.Errorf(fsapi.Invalid, "the %s is missing", k.what))
		}
		if len(k.value) > maxKeyLen || strings.ContainsFunc(k.value, func(r rune) bool { return r <= ' ' || r > '~' }) {
			return fsapi.InField(k.field, fsapi.Errorf(fsapi.Invalid,
				"the %s has a space or another character that keys do not have, or is too long: copy it again", k.what))
		}
	}
	return nil
}

// setKeys tests keys on the place of a record, and seals them into it. nil changes nothing, and
// empty keys remove the stored ones.
func setKeys(ctx context.Context, n *datadir.Node, rec *meta.DriveRecord, keys *api.BucketKeys) error {
	switch {
	case keys == nil:
	case *keys == api.BucketKeys{}:
		rec.Keys = ""
	default:
		if err := TryBucket(ctx, rec.Where, *keys); err != nil {
			return err
		}
		rec.Keys = SealKeys(n.Keys.StoreKey(), *keys)
	}
	return nil
}

// trialTimeout bounds TryBucket, for which a user is waiting.
const trialTimeout = 30 * time.Second

// trialKey names the test object. It is constant, so that each trial removes the leftover of a failed one.
const trialKey = object.ProbePrefix + "trial"

// TryBucket writes, reads, lists and deletes a small object, and makes a multipart upload. A failure is
// fsapi.Invalid, and names the field that most likely has to change: endpoint, region, bucket, access_key
// or secret_key. api.ReportOf finds its report. Conditional writes are probed whenever the drive is opened.
func TryBucket(ctx context.Context, where string, keys api.BucketKeys) error {
	return tryBucket(ctx, where, &keys)
}

// tryBucket is TryBucket with keys as OpenBucket takes them.
func tryBucket(ctx context.Context, where string, keys *api.BucketKeys) error {
	limited, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	store, err := OpenBucket(limited, where, keys,
		provider.Options{Timeout: trialTimeout / 3, Retry: backoff.Policy{Attempts: 2, Base: 200 * time.Millisecond}})
	if errors.Is(err, fsapi.Unauthorized) {
		return trialError("open", err, keys)
	}
	if err != nil {
		return err
	}
	defer func() { _ = store.Close() }() // every request has been answered
	for i, step := range trialSteps {
		err := step.run(limited, store)
		if err == nil {
			continue
		}
		if ctx.Err() != nil {
			return err
		}
		if i > 0 {
			_ = store.Delete(limited, trialKey) // or the next trial does
		}
		return api.WithReport(trialError(step.verb, err, keys), newReport(where, i, failedCheck(step.name, err)))
	}
	return nil
}

const trialText = "Strake tests this bucket. This object may be deleted.\n"

// trialSteps are the steps of TryBucket, with their names for reports and their verbs for errors.
var trialSteps = []struct {
	name, verb string
	run        func(context.Context, object.Store) error
}{
	{"write", "write to", func(ctx context.Context, s object.Store) error {
		_, err := object.PutBytes(ctx, s, trialKey, []byte(trialText), object.Condition{})
		return err
	}},
	{"read", "read from", func(ctx context.Context, s object.Store) error {
		got, _, err := object.ReadAll(ctx, s, trialKey, 0, 1<<16)
		if err == nil && string(got) != trialText {
			return fsapi.Errorf(fsapi.Corrupt, "it returned other bytes than were written")
		}
		return err
	}},
	{"list", "list", findTrial},
	{"delete", "delete from", func(ctx context.Context, s object.Store) error { return s.Delete(ctx, trialKey) }},
	{"multipart upload", "make a multipart upload to", func(ctx context.Context, s object.Store) error {
		const key = trialKey + "-parts" // some services allow one write a second to an object
		if _, err := object.PutInParts(ctx, s, key, []byte(trialText), object.Condition{}); err != nil {
			return err
		}
		return s.Delete(ctx, key)
	}},
}

// findTrial checks that listings show the trial's object: a recovery finds the metadata by listing it.
func findTrial(ctx context.Context, store object.Store) error {
	found := false
	err := store.List(ctx, object.ProbePrefix, "", func(o object.Object) error {
		found = found || o.Key == trialKey
		return nil
	})
	if err == nil && !found {
		return fsapi.Errorf(fsapi.NotSupported, "its listing lacks an object that was just written")
	}
	return err
}

// trialError turns the failure of a trial into advice for the user. Its kind is never fsapi.Unauthorized, which
// API clients would take for the expiry of their own session.
func trialError(verb string, err error, keys *api.BucketKeys) error {
	mentions := func(words ...string) bool {
		text := strings.ToLower(err.Error())
		return slices.ContainsFunc(words, func(w string) bool { return strings.Contains(text, w) })
	}
	plain := func(field, text string) error {
		return fsapi.InField(field, fsapi.Errorf(fsapi.Invalid, "%s", text))
	}
	field, text := "endpoint", "cannot "+verb+" the bucket: check the address of the service"
	switch kind := fsapi.KindOf(err); {
	case mentions("invalidaccesskeyid", "xadminusernotfound", "credential access key"):
		return plain("access_key", "the service does not know this access key: copy it again, and check that it is for this region")
	case mentions("signaturedoesnotmatch"):
		return plain("secret_key", "the service refuses the secret key: copy it again, or make a new key")
	case kind == fsapi.NoDevice, mentions("invalidbucketname"):
		return plain("bucket", "the service has no bucket of this name: create it there first, or check the name and the region")
	case kind == fsapi.Unauthorized, mentions("authenticationfailed"), mentions("expiredtoken"):
		field, text = "secret_key", "the service refuses these keys: copy them again, or make new ones"
	case kind == fsapi.NoSpace, mentions("cap exceeded"):
		field, text = "bucket", "the bucket is full, or its account has reached a limit"
	case kind == fsapi.Access: // Cloudflare and Garage also answer so for a wrong name or secret
		field, text = "access_key", "this key may not "+verb+
			" the bucket: allow it to read, write, list and delete, and check the secret key and the bucket's name"
	case mentions("authorizationheadermalformed", "permanentredirect", "illegallocationconstraint"):
		field, text = "region", "the bucket is in another region"
	}
	return plain(field, text+" ("+inert.Line(redact(err.Error(), keys))+")")
}

// signedPart matches the credentials of a request, which some services repeat in their errors.
var signedPart = regexp.MustCompile(`(?i)\b(signature|sig|credential|token)=[^\s,&]+`)

// redact removes credentials from a provider's message. keys may be nil.
func redact(text string, keys *api.BucketKeys) string {
	if keys != nil {
		for _, key := range []string{keys.SecretKey, keys.AccessKey} {
			if len(key) >= 8 { // a shorter one may be an ordinary word
				text = strings.ReplaceAll(text, key, "REDACTED")
			}
		}
	}
	return signedPart.ReplaceAllString(text, "$1=REDACTED")
}
