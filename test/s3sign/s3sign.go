// Package s3sign signs the requests that tests build by hand, with AWS Signature Version 4.
//
// It uses the signer of the AWS SDK, and must not know how Strake verifies signatures.
package s3sign

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
)

// Signer is an access key and the circumstances in which it signs.
type Signer struct {
	ID, Secret, SessionToken string
	Region                   string        // "" is us-east-1
	Skew                     time.Duration // of the server's clock
}

// S3 signs a request to S3. Its payload stays unsigned, unless it already has an X-Amz-Content-Sha256 header.
func (s Signer) S3(r *http.Request) error {
	const header = "X-Amz-Content-Sha256"
	r.Header.Set(header, cmp.Or(r.Header.Get(header), "UNSIGNED-PAYLOAD"))
	return s.sign(r, "s3", r.Header.Get(header))
}

// STS signs a request to the Security Token Service, whose body is form.
func (s Signer) STS(r *http.Request, form string) error {
	sum := sha256.Sum256([]byte(form))
	return s.sign(r, "sts", hex.EncodeToString(sum[:]))
}

func (s Signer) sign(r *http.Request, service, payloadHash string) error {
	key := aws.Credentials{AccessKeyID: s.ID, SecretAccessKey: s.Secret, SessionToken: s.SessionToken}
	signer := v4.NewSigner(func(o *v4.SignerOptions) { o.DisableURIPathEscaping = true }) // S3 escapes paths only once
	return signer.SignHTTP(r.Context(), key, r, payloadHash, service, cmp.Or(s.Region, "us-east-1"), time.Now().Add(s.Skew))
}
