package s3

import (
	"cmp"
	"encoding/xml"
	"errors"
	"net/http"
	"slices"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

func (q *request) getLocation() error {
	out := struct {
		XMLName xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ LocationConstraint"`
		Region  string   `xml:",chardata"`
	}{Region: q.opts.regionOf(&q.bucket.settings)}
	if out.Region == usEast1 { // AWS reports it as empty
		out.Region = ""
	}
	return q.replyXML(http.StatusOK, out)
}

type versioningXML struct {
	XMLName   xml.Name `xml:"VersioningConfiguration"`
	NS        string   `xml:"xmlns,attr,omitempty"`
	Status    string   `xml:",omitempty"`
	MFADelete string   `xml:"MfaDelete,omitempty"`
}

func (q *request) getVersioning() error {
	return q.replyXML(http.StatusOK, versioningXML{
		NS: namespace, Status: q.bucket.settings.Versioning, MFADelete: q.bucket.settings.MFADelete,
	})
}

func (q *request) putVersioning() error {
	var in versioningXML
	if err := q.readXML(&in); err != nil {
		return err
	}
	switch {
	case in.MFADelete != "" && in.MFADelete != "Disabled":
		return apiErrorf("NotImplemented", "Strake has no MFA Delete; object lock keeps versions from being deleted")
	case in.Status != "Enabled" && in.Status != "Suspended":
		return apiErrorf("IllegalVersioningConfigurationException", "The Versioning element must be specified: Enabled or Suspended")
	case in.Status == "Suspended" && q.bucket.settings.Lock != nil:
		return apiErrorf("InvalidBucketState",
			"An Object Lock configuration is present on this bucket, so the versioning state cannot be changed.")
	}
	return q.updateSettingsAndReply(http.StatusOK, func(s *bucketSettings) {
		s.Versioning, s.MFADelete = in.Status, cmp.Or(in.MFADelete, s.MFADelete)
	})
}

func (q *request) getPolicy() error {
	text, err := q.bucket.fs.Getxattr(q.ctx, q.serverCred, q.bucket.root.Ino, access.PolicyXattr)
	if errors.Is(err, fsapi.NoAttr) {
		return apiErrorf("NoSuchBucketPolicy", "The bucket policy does not exist")
	}
	if err != nil {
		return err
	}
	q.w.Header().Set("Content-Type", "application/json")
	return q.writeBytes(text)
}

func (q *request) putPolicy() error {
	text, err := q.readBody(iam.MaxDocument)
	if err != nil {
		return err
	}
	text, _ = iam.Adapt(text, q.bucket.name)
	policy, err := iam.ParseBucket(text, q.bucket.name)
	if err == nil {
		err = policy.CheckActions()
	}
	if err == nil {
		stored, _ := q.bucket.authorizer.Policy() // nil if it is unreadable
		err = policy.CheckDenials(stored)
	}
	if err != nil {
		return apiErrorf("MalformedPolicy", "%v", err)
	}
	if q.bucket.settings.Block().BlockPolicy && isPublic(policy, q.bucket.name) {
		return apiErrorf("AccessDenied", "The bucket blocks public policies")
	}
	err = q.opts.Access.Revoke(q.ctx, func() error {
		now := q.opts.Clock.Now()
		if err := q.bucket.fs.Setxattr(q.ctx, q.serverCred, q.bucket.root.Ino, access.PolicyXattr, text, 0); err != nil {
			return err
		}
		return q.updateSettings(func(s *bucketSettings) { s.PolicyWritten = now }) // last, so that the old policy never gets the new time
	})
	if err != nil {
		return err
	}
	return q.replyEmpty(http.StatusNoContent)
}

func (q *request) deletePolicy() error {
	err := q.opts.Access.Revoke(q.ctx, func() error {
		err := q.bucket.fs.Removexattr(q.ctx, q.serverCred, q.bucket.root.Ino, access.PolicyXattr)
		if err != nil && !errors.Is(err, fsapi.NoAttr) {
			return err
		}
		return q.syncBucket()
	})
	if err != nil {
		return err
	}
	return q.replyEmpty(http.StatusNoContent)
}

func (q *request) getPolicyStatus() error {
	policy, err := q.bucket.authorizer.Policy()
	if err != nil {
		return err
	}
	public := isPublic(policy, q.bucket.name) || slices.ContainsFunc(q.bucket.settings.Grants, objectmeta.Grant.Public)
	return q.replyXML(http.StatusOK, struct {
		XMLName  xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ PolicyStatus"`
		IsPublic bool
	}{IsPublic: public})
}

// getLogging, getAcceleration and getPayer return constants, because these settings cannot be changed.
func (q *request) getLogging() error {
	return q.replyXML(http.StatusOK, struct {
		XMLName xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ BucketLoggingStatus"`
	}{})
}

func (q *request) getAcceleration() error {
	return q.replyXML(http.StatusOK, struct {
		XMLName xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ AccelerateConfiguration"`
	}{})
}

func (q *request) getPayer() error {
	return q.replyXML(http.StatusOK, struct {
		XMLName xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ RequestPaymentConfiguration"`
		Payer   string
	}{Payer: "BucketOwner"})
}
