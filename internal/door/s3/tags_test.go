package s3

import (
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

// A policy can forbid or require a tag, whichever request sets it.
func TestPoliciesSeeRequestTags(t *testing.T) {
	const forbid, require = `{"StringEquals":{"s3:RequestObjectTag/k":"bad"}}`, `{"StringNotEquals":{"s3:RequestObjectTag/k":"good"}}`
	r, ctx, bucket, key := newRig(t), t.Context(), aws.String("desk"), aws.String("f")
	c := r.as(r.user("scribe", "ownbuckets"))
	_, err := c.CreateBucket(ctx, &s3.CreateBucketInput{Bucket: bucket})
	must(t, err)
	put := func(value string) error {
		_, err := c.PutObject(ctx, &s3.PutObjectInput{Bucket: bucket, Key: key, Tagging: aws.String("k=" + value)})
		return err
	}
	retag := func(value string) error {
		_, err := c.PutObjectTagging(ctx, &s3.PutObjectTaggingInput{Bucket: bucket, Key: key, Tagging: tagsOf(value)})
		return err
	}
	multipart := func(value string) error {
		u, err := c.CreateMultipartUpload(ctx, &s3.CreateMultipartUploadInput{Bucket: bucket, Key: key, Tagging: aws.String("k=" + value)})
		if err != nil {
			return err
		}
		part, err := c.UploadPart(ctx, &s3.UploadPartInput{Bucket: bucket, Key: key, UploadId: u.UploadId, PartNumber: aws.Int32(1), Body: strings.NewReader("part")})
		if err != nil {
			return err
		}
		_, err = c.CompleteMultipartUpload(ctx, &s3.CompleteMultipartUploadInput{Bucket: bucket, Key: key, UploadId: u.UploadId,
			MultipartUpload: &types.CompletedMultipartUpload{Parts: []types.CompletedPart{{ETag: part.ETag, PartNumber: aws.Int32(1)}}}})
		return err
	}
	must(t, put("good"))
	for action, requests := range map[string]map[string]func(string) error{
		"s3:PutObject":        {"put": put, "multipart": multipart},
		"s3:PutObjectTagging": {"put": put, "multipart": multipart, "retag": retag},
	} {
		for name, send := range requests {
			t.Run(action+"/"+name, func(t *testing.T) {
				for _, condition := range []string{forbid, require} {
					_, err := r.PutBucketPolicy(ctx, &s3.PutBucketPolicyInput{Bucket: bucket, Policy: aws.String(
						`{"Statement":{"Effect":"Deny","Principal":"*","Action":"` + action + `","Resource":"arn:aws:s3:::desk/*","Condition":` + condition + `}}`)})
					must(t, err)
					refused(t, send("bad"), "AccessDenied")
					must(t, send("good"))
				}
			})
		}
	}
}
