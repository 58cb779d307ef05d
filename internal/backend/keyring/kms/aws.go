package kms

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"net/http"
	"strings"

	awssdk "github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// aws implements keyring.Wrapper with the JSON API of AWS KMS (docs.aws.amazon.com/kms/latest/APIReference).
// The associated data is sent as the encryption context, which CloudTrail logs.
type aws struct {
	*service
	o Options
}

var _ keyring.Wrapper = (*aws)(nil)

func newAWS(o Options, s *service) (*aws, error) {
	if o.Region == "" {
		return nil, fsapi.Errorf(fsapi.Invalid, "kms %s: region must be set", o.Name)
	}
	return &aws{s, o}, nil
}

// Identity implements keyring.Wrapper.
func (a *aws) Identity() keyring.Identity {
	return keyring.Identity{Name: a.o.Name, Provider: AWS, Key: a.o.Region + "/" + a.o.Key}
}

type awsCrypt struct {
	KeyID      string            `json:"KeyId,omitempty"`
	Plaintext  []byte            `json:",omitempty"`
	Ciphertext []byte            `json:"CiphertextBlob,omitempty"`
	Context    map[string]string `json:"EncryptionContext,omitempty"`
}

func encryptionContext(aad []byte) map[string]string {
	return map[string]string{"strake": base64.StdEncoding.EncodeToString(aad)}
}

// Wrap implements keyring.Wrapper.
func (a *aws) Wrap(ctx context.Context, secret, aad []byte) ([]byte, error) {
	got, err := a.call(ctx, "Encrypt", awsCrypt{KeyID: a.o.Key, Plaintext: secret, Context: encryptionContext(aad)})
	if err == nil && len(got.Ciphertext) == 0 {
		err = fsapi.Errorf(fsapi.IO, "kms %s answered without a ciphertext", a.o.Name)
	}
	return got.Ciphertext, err
}

// Unwrap implements keyring.Wrapper. It names the key, so that a ciphertext under another account's key is rejected.
func (a *aws) Unwrap(ctx context.Context, sealed, aad []byte) ([]byte, error) {
	got, err := a.call(ctx, "Decrypt", awsCrypt{KeyID: a.o.Key, Ciphertext: sealed, Context: encryptionContext(aad)})
	return got.Plaintext, err
}

func (a *aws) call(ctx context.Context, op string, body awsCrypt) (awsCrypt, error) {
	var out awsCrypt
	cred, err := a.credentials()
	if err != nil {
		return out, err
	}
	got, err := a.post(ctx, a.o.Address+"/", body, func(r *http.Request, b []byte) error {
		r.Header.Set("Content-Type", "application/x-amz-json-1.1")
		r.Header.Set("X-Amz-Target", "TrentService."+op)
		sum := sha256.Sum256(b)
		return v4.NewSigner().SignHTTP(ctx, cred, r, hex.EncodeToString(sum[:]), "kms", a.o.Region, a.o.Clock.Now())
	})
	if err != nil {
		return out, err
	}
	if got.status != http.StatusOK {
		return out, a.responseError(op, got)
	}
	return out, a.decode(got, &out)
}

// awsKinds maps the permanent errors of KMS, and those common to all AWS services, to their kinds.
var awsKinds = map[string]fsapi.Kind{
	"AccessDeniedException": fsapi.Unauthorized, "UnrecognizedClientException": fsapi.Unauthorized,
	"InvalidSignatureException": fsapi.Unauthorized, "SignatureDoesNotMatch": fsapi.Unauthorized,
	"ExpiredTokenException": fsapi.Unauthorized, "IncompleteSignature": fsapi.Unauthorized,
	"InvalidClientTokenId": fsapi.Unauthorized, "MissingAuthenticationToken": fsapi.Unauthorized, "OptInRequired": fsapi.Unauthorized,
	"DisabledException": fsapi.Unauthorized, "KMSInvalidStateException": fsapi.Unauthorized, "InvalidKeyUsageException": fsapi.Unauthorized,
	"NotFoundException":          fsapi.NotExist,
	"InvalidCiphertextException": fsapi.Invalid, "IncorrectKeyException": fsapi.Invalid,
	"ValidationException": fsapi.Invalid, "SerializationException": fsapi.Invalid,
}

// responseError converts an error response. Codes that are not in awsKinds count as transient, such as
// throttling, an unavailable key or an internal error.
func (a *aws) responseError(op string, got response) error {
	var details struct {
		Type    string `json:"__type"`
		Message string `json:"message"`
	}
	_ = json.Unmarshal(got.body, &details) // a proxy's error page leaves the fields empty
	name := details.Type[strings.LastIndexByte(details.Type, '#')+1:]
	kind, ok := awsKinds[name]
	if !ok {
		kind = fsapi.IO
	}
	return fsapi.Errorf(kind, "kms %s refused %s with status %d: %s %s", a.o.Name, op, got.status, name, details.Message)
}

// credentials reads the current credentials from the file or the environment.
func (a *aws) credentials() (awssdk.Credentials, error) {
	if a.o.CredentialsFile == "" {
		env := a.o.LookupEnv
		c := awssdk.Credentials{AccessKeyID: env("AWS_ACCESS_KEY_ID"), SecretAccessKey: env("AWS_SECRET_ACCESS_KEY"), SessionToken: env("AWS_SESSION_TOKEN")}
		if c.AccessKeyID == "" || c.SecretAccessKey == "" {
			return c, fsapi.Errorf(fsapi.Unauthorized,
				"kms %s: no credentials: set credentials_file, or the environment's AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY", a.o.Name)
		}
		return c, nil
	}
	b, err := readSmall(a.o.FS, a.o.CredentialsFile)
	if err != nil {
		return awssdk.Credentials{}, fsapi.Wrap(fsapi.Unauthorized, err, "kms "+a.o.Name)
	}
	c := parseCredentials(string(b), a.o.Profile)
	if c.AccessKeyID == "" || c.SecretAccessKey == "" {
		return c, fsapi.Errorf(fsapi.Unauthorized, "kms %s: %s has no aws_access_key_id and aws_secret_access_key in profile [%s]",
			a.o.Name, a.o.CredentialsFile, a.o.Profile)
	}
	return c, nil
}

// parseCredentials reads a profile of a shared credentials file,
// docs.aws.amazon.com/sdkref/latest/guide/file-format.html.
func parseCredentials(text, profile string) (c awssdk.Credentials) {
	in := false
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "[") {
			in = strings.Trim(line, "[] \t") == profile
			continue
		}
		key, value, ok := strings.Cut(line, "=")
		if !in || !ok || strings.HasPrefix(line, "#") {
			continue
		}
		value = strings.TrimSpace(value)
		switch strings.TrimSpace(key) {
		case "aws_access_key_id":
			c.AccessKeyID = value
		case "aws_secret_access_key":
			c.SecretAccessKey = value
		case "aws_session_token":
			c.SessionToken = value
		}
	}
	return c
}
