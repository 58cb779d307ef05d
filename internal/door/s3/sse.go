package s3

import (
	"cmp"
	"crypto/md5" //nolint:gosec // the protocol checks keys with it
	"encoding/base64"
	"encoding/xml"
	"net/http"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/s3/ssec"
)

// Headers that ask for encryption.
const (
	sseHeader    = "X-Amz-Server-Side-Encryption"
	kmsKeyHeader = sseHeader + "-Aws-Kms-Key-Id"

	customerAlgorithmHeader = sseHeader + "-Customer-Algorithm"
	customerKeyHeader       = sseHeader + "-Customer-Key"
	customerDigestHeader    = sseHeader + "-Customer-Key-Md5"

	sourceKeyPrefix = "X-Amz-Copy-Source-Server-Side-Encryption-Customer-"
)

// Values of sseHeader. Both stand for the encryption of the volume.
const (
	sseS3  = "AES256"
	sseKMS = "aws:kms"
)

// clientKey is the key that a request brings. It is never stored, logged or put into a message.
type clientKey []byte

// objectKeyOf reads the key for the object that a request names; nil: it brings none.
func objectKeyOf(r *http.Request) (clientKey, error) {
	return readClientKey(r, customerAlgorithmHeader, customerKeyHeader, customerDigestHeader)
}

// sourceKeyOf reads the key for the source of a copy; nil: the request brings none.
func sourceKeyOf(r *http.Request) (clientKey, error) {
	return readClientKey(r, sourceKeyPrefix+"Algorithm", sourceKeyPrefix+"Key", sourceKeyPrefix+"Key-Md5")
}

func readClientKey(r *http.Request, algorithm, key, digest string) (clientKey, error) {
	h := r.Header
	if h[algorithm] == nil && h[key] == nil && h[digest] == nil {
		return nil, nil
	}
	raw, err := base64.StdEncoding.DecodeString(h.Get(key))
	switch {
	case !httpdoor.Private(r):
		return nil, refuse("InvalidRequest", "Requests specifying Server Side Encryption with Customer provided keys must be made over a secure connection. Use HTTPS, and consider this key exposed")
	case h.Get(algorithm) == "":
		return nil, refuse("InvalidArgument", "A request with a customer-provided key needs the header %s: AES256", algorithm)
	case h.Get(algorithm) != sseS3:
		return nil, refuse("InvalidEncryptionAlgorithmError", "The header %s must be AES256", algorithm)
	case err != nil || len(raw) != ssec.KeySize:
		return nil, refuse("InvalidArgument", "The header %s must be a key of 256 bits in Base64", key)
	case h.Get(digest) != clientKey(raw).digest():
		return nil, refuse("InvalidArgument", "The header %s must be the MD5 of the key in Base64", digest)
	}
	return raw, nil
}

// digest is what answers name the key by.
func (k clientKey) digest() string {
	sum := md5.Sum(k) //nolint:gosec // as above
	return base64.StdEncoding.EncodeToString(sum[:])
}

// chooseEncryption notes in the record of a new object how it is encrypted. A policy's refusal comes before
// a complaint about the headers.
func chooseEncryption(q *request, r *record) error {
	err := readEncryption(q, r)
	if err == nil {
		return nil
	}
	return cmp.Or(q.allowGranted("s3:PutObject", q.key, requestTags(r.Tags), false), err)
}

func readEncryption(q *request, r *record) error {
	asked, id, bucket := q.r.Header.Get(sseHeader), q.r.Header.Get(kmsKeyHeader), &q.b.settings
	key, err := objectKeyOf(q.r)
	switch {
	case err != nil:
		return err
	case key == nil && asked == "" && id == "":
		r.SSE = bucket.SSE
	case key == nil:
		r.SSE, err = asked, mayClaim(q, asked, id)
	case asked != "" || id != "":
		return refuse("InvalidArgument", "Server Side Encryption with a customer-provided key cannot be combined with %s", sseHeader)
	case slices.Contains(bucket.SSERule.Blocked, "SSE-C"):
		return refuse("AccessDenied", "The encryption settings of this bucket block uploads with customer-provided keys (SSE-C)")
	default:
		r.key = &objectKey{ssec.NewKey(key), key}
	}
	if r.SSE == sseKMS {
		r.KMSKey = cmp.Or(id, bucket.SSERule.KMSKey)
		if r.KMSKey == "" && len(q.o.KMSKeyIDs) > 0 {
			r.KMSKey = q.o.KMSKeyIDs[0]
		}
	}
	return err
}

// mayClaim refuses encryption that there would not be. A volume with a cipher encrypts all that it stores
// with a key of the server, which is what AES256 asks for. A KMS key id is true only as a name that the
// administrator has given that key.
func mayClaim(q *request, algorithm, id string) error {
	ids := q.o.KMSKeyIDs
	switch {
	case algorithm == "aws:kms:dsse":
		return refuse("NotImplemented", "Strake does not encrypt twice: ask for AES256 or aws:kms")
	case id != "" && algorithm != sseKMS:
		return refuse("InvalidArgument", "A KMS key id needs the encryption method aws:kms")
	case algorithm != sseS3 && algorithm != sseKMS:
		return refuse("InvalidArgument", "The encryption method %q is not supported: ask for AES256 or aws:kms", algorithm)
	case !q.o.Encrypted(q.b.volume):
		return refuse("InvalidRequest", "The volume of this bucket is not encrypted: it was made with cipher none. Use a bucket on an encrypted volume, or a key of your own (SSE-C)")
	case algorithm == sseKMS && id == "" && len(ids) == 0:
		return refuse("KMS.NotFoundException", "This server has no KMS key ids. Ask for AES256, or have the administrator name the volume's key in the setting s3.kms_key_ids")
	case id != "" && !slices.Contains(ids, id) && !slices.Contains(ids, strings.TrimPrefix(id, "arn:aws:kms:")):
		return refuse("KMS.NotFoundException", "The KMS key id %q is not known. Ask for AES256, or have the administrator add it to the setting s3.kms_key_ids, as a name of the volume's key", id)
	}
	return nil
}

// showEncryption sets the headers that say how an object is encrypted.
func (r *record) showEncryption(h http.Header) {
	switch {
	case r.key != nil:
		h.Set(customerAlgorithmHeader, sseS3)
		h.Set(customerDigestHeader, r.key.client.digest())
	case r.SSE != "" && !r.marked():
		h.Set(sseHeader, r.SSE)
		if r.KMSKey != "" {
			h.Set(kmsKeyHeader, r.KMSKey)
		}
	}
}

// encryptionRule is what the encryption settings of a bucket have besides their method.
type encryptionRule struct {
	KMSKey    string   `json:"kms_key,omitempty"`
	BucketKey *bool    `json:"bucket_key,omitempty"` // only kept: no object ever causes a call to a KMS
	Blocked   []string `json:"blocked,omitempty"`    // SSE-C or NONE
}

type encryptionXML struct {
	XMLName xml.Name            `xml:"ServerSideEncryptionConfiguration"`
	NS      string              `xml:"xmlns,attr,omitempty"`
	Rules   []encryptionRuleXML `xml:"Rule"`
}

type encryptionRuleXML struct {
	Default   *defaultEncryptionXML `xml:"ApplyServerSideEncryptionByDefault"`
	BucketKey *bool                 `xml:"BucketKeyEnabled"`
	Blocked   *blockedEncryptionXML `xml:"BlockedEncryptionTypes"`
}

type defaultEncryptionXML struct {
	Algorithm string `xml:"SSEAlgorithm"`
	KMSKey    string `xml:"KMSMasterKeyID,omitempty"`
}

type blockedEncryptionXML struct {
	Types []string `xml:"EncryptionType"`
}

// getEncryption answers what new objects are said to be encrypted with. What a volume holds is
// encrypted with keys of the server, or not, whatever it is.
func (q *request) getEncryption() error {
	s := &q.b.settings
	rule := encryptionRuleXML{BucketKey: s.SSERule.BucketKey}
	if s.SSE != "" {
		rule.Default = &defaultEncryptionXML{s.SSE, s.SSERule.KMSKey}
	}
	if len(s.SSERule.Blocked) > 0 {
		rule.Blocked = &blockedEncryptionXML{s.SSERule.Blocked}
	}
	if rule == (encryptionRuleXML{}) {
		return refuse("ServerSideEncryptionConfigurationNotFoundError", "The server side encryption configuration was not found")
	}
	return q.xml(http.StatusOK, encryptionXML{NS: namespace, Rules: []encryptionRuleXML{rule}})
}

func (q *request) putEncryption() error {
	var in encryptionXML
	if err := q.document(&in); err != nil {
		return err
	}
	if len(in.Rules) != 1 {
		return refuse("MalformedXML", "The XML you provided was not well-formed or did not validate against our published schema: give one Rule")
	}
	algorithm, rule := "", encryptionRule{BucketKey: in.Rules[0].BucketKey}
	if d := in.Rules[0].Default; d != nil {
		if err := mayClaim(q, d.Algorithm, d.KMSKey); err != nil {
			return err
		}
		algorithm, rule.KMSKey = d.Algorithm, d.KMSKey
	}
	if b := in.Rules[0].Blocked; b != nil {
		if len(b.Types) > 2 || slices.ContainsFunc(b.Types, func(t string) bool { return t != "SSE-C" && t != "NONE" }) {
			return refuse("InvalidArgument", "BlockedEncryptionTypes takes SSE-C or NONE")
		}
		rule.Blocked = b.Types
	}
	return q.configure(http.StatusOK, func(s *settings) { s.SSE, s.SSERule = algorithm, rule })
}

func (q *request) deleteEncryption() error {
	return q.configure(http.StatusNoContent, func(s *settings) { s.SSE, s.SSERule = "", encryptionRule{} })
}

// allowedAsUpload reports whether policies that have refused a part or the completion of an upload allow it
// with the encryption of that upload. Clients send those headers only when they begin it.
func allowedAsUpload(q *request, op *operation) bool {
	if op.sub != "uploadId" || op.action != "s3:PutObject" {
		return false
	}
	u, err := q.openUpload()
	if err != nil || u.Record.SSE == "" {
		return false
	}
	begun := map[string][]string{"s3:x-amz-server-side-encryption": {u.Record.SSE}}
	if u.Record.KMSKey != "" {
		begun["s3:x-amz-server-side-encryption-aws-kms-key-id"] = []string{u.Record.KMSKey}
	}
	return q.allowGranted(op.action, q.key, begun, false) == nil
}
