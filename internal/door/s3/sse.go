package s3

import (
	"cmp"
	"crypto/md5" // the protocol checks keys with it
	"encoding/base64"
	"encoding/xml"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/s3/ssec"
)

// Server-side encryption has two forms. SSE-S3 and SSE-KMS only label an object of an encrypted volume. With SSE-C the
// door encrypts the object under a key that the client sends with each request.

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

// customerKey is an SSE-C key from a request. It is never stored, logged or included in a message.
type customerKey []byte

// objectKeyOf returns the SSE-C key for the requested object, or nil if r has none.
func objectKeyOf(r *http.Request) (customerKey, error) {
	return readCustomerKey(r, customerAlgorithmHeader, customerKeyHeader, customerDigestHeader)
}

// sourceKeyOf returns the SSE-C key for the source of a copy, or nil if r has none.
func sourceKeyOf(r *http.Request) (customerKey, error) {
	return readCustomerKey(r, sourceKeyPrefix+"Algorithm", sourceKeyPrefix+"Key", sourceKeyPrefix+"Key-Md5")
}

func readCustomerKey(r *http.Request, algorithm, key, digest string) (customerKey, error) {
	h := r.Header
	if h[algorithm] == nil && h[key] == nil && h[digest] == nil {
		return nil, nil
	}
	raw, err := base64.StdEncoding.DecodeString(h.Get(key))
	switch {
	case !httpdoor.Private(r):
		return nil, apiErrorf("InvalidRequest", "Requests specifying Server Side Encryption with Customer provided keys "+
			"must be made over a secure connection. Use HTTPS, and consider this key exposed")
	case h.Get(algorithm) == "":
		return nil, apiErrorf("InvalidArgument", "A request with a customer-provided key needs the header %s: AES256", algorithm)
	case h.Get(algorithm) != sseS3:
		return nil, apiErrorf("InvalidEncryptionAlgorithmError", "The header %s must be AES256", algorithm)
	case err != nil || len(raw) != ssec.KeySize:
		return nil, apiErrorf("InvalidArgument", "The header %s must be a key of 256 bits in Base64", key)
	case h.Get(digest) != customerKey(raw).digest():
		return nil, apiErrorf("InvalidArgument", "The header %s must be the MD5 of the key in Base64", digest)
	}
	return raw, nil
}

// digest returns the Base64 MD5 that identifies the key in responses.
func (k customerKey) digest() string {
	sum := md5.Sum(k)
	return base64.StdEncoding.EncodeToString(sum[:])
}

// chooseEncryption sets the encryption of a new object in its record. AccessDenied takes precedence over an error in
// the headers.
func chooseEncryption(q *request, r *record) error {
	err := readEncryption(q, r)
	if err == nil {
		return nil
	}
	return cmp.Or(q.authorizeWith("s3:PutObject", q.key, requestTags(r.Tags), false), err)
}

func readEncryption(q *request, r *record) error {
	requested, id, bucket := q.r.Header.Get(sseHeader), q.r.Header.Get(kmsKeyHeader), &q.bucket.settings
	key, err := objectKeyOf(q.r)
	switch {
	case err != nil:
		return err
	case key == nil && requested == "" && id == "":
		r.SSE = bucket.SSE
	case key == nil:
		r.SSE, err = requested, checkEncryptionAvailable(q, requested, id)
	case requested != "" || id != "":
		return apiErrorf("InvalidArgument", "Server Side Encryption with a customer-provided key cannot be combined with %s", sseHeader)
	case slices.Contains(bucket.SSERule.Blocked, "SSE-C"):
		return apiErrorf("AccessDenied", "The encryption settings of this bucket block uploads with customer-provided keys (SSE-C)")
	default:
		r.sseKey = &objectKey{ssec.NewKey(key), key}
	}
	if r.SSE == sseKMS {
		r.KMSKey = cmp.Or(id, bucket.SSERule.KMSKey)
		if r.KMSKey == "" && len(q.opts.KMSKeyIDs) > 0 {
			r.KMSKey = q.opts.KMSKeyIDs[0]
		}
	}
	return err
}

// checkEncryptionAvailable rejects a request for encryption that would not take place. An encrypted volume satisfies
// AES256. A KMS key id is accepted only if the administrator configured it as an alias of the volume's key.
func checkEncryptionAvailable(q *request, algorithm, id string) error {
	ids := q.opts.KMSKeyIDs
	switch {
	case algorithm == "aws:kms:dsse":
		return apiErrorf("NotImplemented", "Strake does not encrypt twice: ask for AES256 or aws:kms")
	case id != "" && algorithm != sseKMS:
		return apiErrorf("InvalidArgument", "A KMS key id needs the encryption method aws:kms")
	case algorithm != sseS3 && algorithm != sseKMS:
		return apiErrorf("InvalidArgument", "The encryption method %q is not supported: ask for AES256 or aws:kms", algorithm)
	case !q.opts.IsEncrypted(q.bucket.volume):
		return apiErrorf("InvalidRequest", "The volume of this bucket is not encrypted: it was made with cipher none. "+
			"Use a bucket on an encrypted volume, or a key of your own (SSE-C)")
	case algorithm == sseKMS && id == "" && len(ids) == 0:
		return apiErrorf("KMS.NotFoundException",
			"This server has no KMS key ids. Ask for AES256, or have the administrator name the volume's key in the setting s3.kms_key_ids")
	case id != "" && !slices.Contains(ids, id) && !slices.Contains(ids, strings.TrimPrefix(id, "arn:aws:kms:")):
		return apiErrorf("KMS.NotFoundException", "The KMS key id %q is not known. Ask for AES256, "+
			"or have the administrator add it to the setting s3.kms_key_ids, as a name of the volume's key", id)
	}
	return nil
}

func (r *record) setEncryptionHeaders(h http.Header) {
	switch {
	case r.sseKey != nil:
		h.Set(customerAlgorithmHeader, sseS3)
		h.Set(customerDigestHeader, r.sseKey.customer.digest())
	case r.SSE != "" && !r.IsSSEC():
		h.Set(sseHeader, r.SSE)
		if r.KMSKey != "" {
			h.Set(kmsKeyHeader, r.KMSKey)
		}
	}
}

// encryptionRule holds a bucket's encryption settings other than the algorithm.
type encryptionRule struct {
	KMSKey    string   `json:"kms_key,omitempty"`
	BucketKey *bool    `json:"bucket_key,omitempty"` // stored but unused: no object causes a KMS call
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

// getEncryption implements GetBucketEncryption. The setting only labels new objects: the volume's cipher decides
// whether data is encrypted.
func (q *request) getEncryption() error {
	s := &q.bucket.settings
	rule := encryptionRuleXML{BucketKey: s.SSERule.BucketKey}
	if s.SSE != "" {
		rule.Default = &defaultEncryptionXML{s.SSE, s.SSERule.KMSKey}
	}
	if len(s.SSERule.Blocked) > 0 {
		rule.Blocked = &blockedEncryptionXML{s.SSERule.Blocked}
	}
	if rule == (encryptionRuleXML{}) {
		return apiErrorf("ServerSideEncryptionConfigurationNotFoundError", "The server side encryption configuration was not found")
	}
	return q.replyXML(http.StatusOK, encryptionXML{NS: namespace, Rules: []encryptionRuleXML{rule}})
}

func (q *request) putEncryption() error {
	var in encryptionXML
	if err := q.readXML(&in); err != nil {
		return err
	}
	if len(in.Rules) != 1 {
		return errMalformedXML("give one Rule")
	}
	algorithm, rule := "", encryptionRule{BucketKey: in.Rules[0].BucketKey}
	if d := in.Rules[0].Default; d != nil {
		if err := checkEncryptionAvailable(q, d.Algorithm, d.KMSKey); err != nil {
			return err
		}
		algorithm, rule.KMSKey = d.Algorithm, d.KMSKey
	}
	if b := in.Rules[0].Blocked; b != nil {
		if len(b.Types) > 2 || slices.ContainsFunc(b.Types, func(t string) bool { return t != "SSE-C" && t != "NONE" }) {
			return apiErrorf("InvalidArgument", "BlockedEncryptionTypes takes SSE-C or NONE")
		}
		rule.Blocked = b.Types
	}
	return q.updateSettingsAndReply(http.StatusOK, func(s *bucketSettings) { s.SSE, s.SSERule = algorithm, rule })
}

func (q *request) deleteEncryption() error {
	return q.updateSettingsAndReply(http.StatusNoContent, func(s *bucketSettings) { s.SSE, s.SSERule = "", encryptionRule{} })
}

// allowedAsUpload repeats a denied check for UploadPart or CompleteMultipartUpload with the upload's tags, lock, ACL,
// encryption and the like as condition keys. Clients send those headers only when they create the upload.
func allowedAsUpload(q *request, op *operation) bool {
	if op.subresource != "uploadId" || op.action != "s3:PutObject" {
		return false
	}
	u, err := q.openUpload()
	if err != nil {
		return false
	}
	initial := requestTags(u.Record.Tags)
	if lock, err := u.retention(); err == nil {
		maps.Copy(initial, access.LockKeys(lock, u.dir.Created))
	}
	if u.Record.SSE != "" {
		initial["s3:x-amz-server-side-encryption"] = []string{u.Record.SSE}
	}
	if u.Record.KMSKey != "" {
		initial["s3:x-amz-server-side-encryption-aws-kms-key-id"] = []string{u.Record.KMSKey}
	}
	for key, value := range u.PolicyKeys {
		initial[key] = []string{value}
	}
	if u.Conditions["If-None-Match"] == "*" && q.r.Header.Get("If-None-Match") == "" { // the completion then applies it
		initial[iam.IfNoneMatchKey] = []string{"*"}
	}
	if match := u.Conditions["If-Match"]; match != "" && q.r.Header.Get("If-Match") == "" {
		initial["s3:if-match"] = []string{match}
	}
	return len(initial) > 0 && q.authorizeWith(op.action, q.key, initial, false) == nil
}
