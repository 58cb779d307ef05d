package s3

import (
	"net/http"
	"net/http/httptrace"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/strakefs/strake/internal/vfs"
)

// openToAll lets requests without a signature do everything with the bucket.
func (r *rig) openToAll() {
	r.t.Helper()
	text := `{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:*","Resource":["arn:aws:s3:::box","arn:aws:s3:::box/*"]}]}`
	_, err := r.PutBucketPolicy(r.t.Context(), &s3.PutBucketPolicyInput{Bucket: box(), Policy: &text})
	must(r.t, err)
}

func lifecycleOf(rule string) string {
	return "<LifecycleConfiguration><Rule><ID>r</ID><Status>Enabled</Status>" + rule + "</Rule></LifecycleConfiguration>"
}

const (
	inThreeDays = "<Expiration><Days>3</Days></Expiration>"
	someTag     = "<Tag><Key>k</Key><Value>v</Value></Tag>"
)

// Terraform takes any other document than the one that it put for drift.
func TestSettingsComeBackAsPut(t *testing.T) {
	r := newRig(t, func(o *Options) { o.Webhooks = map[string]Webhook{"h": {URL: "http://127.0.0.1:1"}} })
	r.openToAll()
	const hook, event = hookARN + "h", "<Event>s3:ObjectCreated:*</Event>"
	cases := [][2]string{
		{"notification", "<NotificationConfiguration><TopicConfiguration><Id>t</Id><Topic>" + hook + "</Topic>" + event + "</TopicConfiguration>" +
			"<QueueConfiguration><Id>q</Id><Queue>" + hook + "</Queue>" + event + "<Filter><S3Key><FilterRule><Name>suffix</Name><Value>.a</Value></FilterRule></S3Key></Filter></QueueConfiguration>" +
			"<CloudFunctionConfiguration><Id>f</Id><CloudFunction>" + hook + "</CloudFunction>" + event + "</CloudFunctionConfiguration></NotificationConfiguration>"},
		{"versioning", "<VersioningConfiguration><Status>Enabled</Status><MfaDelete>Disabled</MfaDelete></VersioningConfiguration>"},
		{"tagging", "<Tagging><TagSet><Tag><Key>z</Key><Value></Value></Tag>" + someTag + "</TagSet></Tagging>"},
		{"cors", "<CORSConfiguration><CORSRule><ID>a</ID><AllowedOrigin>*</AllowedOrigin><AllowedMethod>PUT</AllowedMethod><AllowedMethod>GET</AllowedMethod><MaxAgeSeconds>0</MaxAgeSeconds></CORSRule></CORSConfiguration>"},
	}
	for _, rule := range []string{
		"<Prefix>a/</Prefix>" + inThreeDays,
		"<Prefix></Prefix>" + inThreeDays,
		"<Filter></Filter>" + inThreeDays,
		"<Filter><Prefix></Prefix></Filter>" + inThreeDays,
		"<Filter>" + someTag + "</Filter>" + inThreeDays,
		"<Filter><ObjectSizeGreaterThan>0</ObjectSizeGreaterThan></Filter>" + inThreeDays,
		"<Filter><ObjectSizeLessThan>9</ObjectSizeLessThan></Filter>" + inThreeDays,
		"<Filter><And><Prefix>a</Prefix></And></Filter>" + inThreeDays,
		"<Filter><And><Prefix></Prefix>" + someTag + "<ObjectSizeGreaterThan>0</ObjectSizeGreaterThan></And></Filter>" + inThreeDays,
		"<Filter></Filter><Expiration><Days>3</Days><ExpiredObjectDeleteMarker>false</ExpiredObjectDeleteMarker></Expiration>",
		"<Filter></Filter><Expiration><Days>0</Days><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>",
		"<Filter></Filter><Expiration><ExpiredObjectDeleteMarker>false</ExpiredObjectDeleteMarker></Expiration>",
		"<Filter></Filter><Expiration><Days>3</Days><ExpiredObjectAllVersions>true</ExpiredObjectAllVersions></Expiration>",
		"<Filter></Filter><DelMarkerExpiration><Days>1</Days></DelMarkerExpiration>",
		keepNewest(2),
		"<Filter></Filter><Transition><Days>0</Days><StorageClass>GLACIER</StorageClass></Transition>",
	} {
		cases = append(cases, [2]string{"lifecycle", lifecycleOf(rule)})
	}
	cases = append(cases, [2]string{"object-lock", "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention><Mode>GOVERNANCE</Mode><Years>1</Years></DefaultRetention></Rule></ObjectLockConfiguration>"})
	for _, c := range cases {
		_, answer := r.do("PUT", "/box?"+c[0], c[1])
		_, got := r.do("GET", "/box?"+c[0], "")
		if answer != "" || !strings.HasSuffix(strings.Replace(got, ` xmlns="`+namespace+`"`, "", 1), c[1]) {
			t.Errorf("put %s %s\ngot %s", c[1], answer, got)
		}
	}
}

func TestNoPartOfASettingIsDropped(t *testing.T) {
	r := newRig(t)
	r.openToAll()
	for _, c := range [][3]string{
		{"notification", "<NotificationConfiguration><EventBridgeConfiguration/></NotificationConfiguration>", "NotImplemented"},
		{"versioning", "<VersioningConfiguration><Status>Enabled</Status><ExcludeFolders>true</ExcludeFolders></VersioningConfiguration>", "NotImplemented"},
		{"lifecycle", lifecycleOf("<Filter/><Expiration><ExpiredObjectAllVersions>true</ExpiredObjectAllVersions></Expiration>"), "InvalidArgument"},
		{"lifecycle", lifecycleOf("<Filter/><DelMarkerExpiration><Days>0</Days></DelMarkerExpiration>"), "InvalidArgument"},
		{"lifecycle", lifecycleOf("<Filter>" + someTag + "</Filter>" + deletedForThreeDays), "InvalidArgument"},
		{"lifecycle", lifecycleOf("<Filter><ObjectSizeGreaterThan>9</ObjectSizeGreaterThan></Filter>" + deletedForThreeDays), "InvalidArgument"},
		{"lifecycle", lifecycleOf(keepNewest(0)), "MalformedXML"},
		{"lifecycle", lifecycleOf(keepNewest(-1)), "MalformedXML"},
		{"lifecycle", lifecycleOf("<Filters><Prefix>a</Prefix></Filters>" + inThreeDays), "NotImplemented"},
		{"lifecycle", lifecycleOf("<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays><Keep>3</Keep></NoncurrentVersionExpiration>"), "NotImplemented"},
		{"lifecycle", lifecycleOf("<Filter><Suffix>.tmp</Suffix></Filter>" + inThreeDays), "NotImplemented"},
		{"lifecycle", lifecycleOf("<Filter><ObjectSizeLessThan>0</ObjectSizeLessThan></Filter>" + inThreeDays), "InvalidArgument"},
		{"lifecycle", lifecycleOf("<Prefix>a</Prefix><Filter><Prefix>b</Prefix></Filter>" + inThreeDays), "MalformedXML"},
	} {
		if _, answer := r.do("PUT", "/box?"+c[0], c[1]); !strings.Contains(answer, c[2]) {
			t.Errorf("%s: want %s, got %s", c[1], c[2], answer)
		}
	}
	r.do("PUT", "/box?lifecycle", lifecycleOf("<Filter><Prefix>a</Prefix><And>"+someTag+"</And></Filter>"+inThreeDays))
	if _, got := r.do("GET", "/box?lifecycle", ""); !strings.Contains(got, "<And><Prefix>a</Prefix>"+someTag) {
		t.Errorf("a condition is lost: %s", got)
	}
}

func TestTypeOfFilesFromOtherDoors(t *testing.T) {
	r := newRig(t)
	r.openToAll()
	r.mounted(vfs.Op{Kind: vfs.OpPut, Path: "/box/a.png", Data: []byte("x")})
	_, err := r.CopyObject(t.Context(), &s3.CopyObjectInput{Bucket: box(), Key: aws.String("copy"), CopySource: aws.String("box/a.png")})
	must(t, err)
	r.do("PUT", "/box/untyped.png", "x")
	r.do("PUT", "/box/typed.png", "x", "Content-Type", "text/x")
	for key, want := range map[string]string{"a.png": "image/png", "copy": "image/png", "untyped.png": "binary/octet-stream", "typed.png": "text/x"} {
		if resp, _ := r.do(http.MethodHead, "/box/"+key, ""); resp.Header.Get("Content-Type") != want {
			t.Errorf("%s is %s, want %s", key, resp.Header.Get("Content-Type"), want)
		}
	}
}

// Of two concurrent requests that enable Object Lock and suspend versioning, the later one fails.
func TestLockRacesWithSuspension(t *testing.T) {
	requests := []struct{ path, body string }{
		{"/box?object-lock", "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>"},
		{"/box?versioning", "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>"},
	}
	transport := &http.Transport{ExpectContinueTimeout: time.Hour}
	defer transport.CloseIdleConnections()
	for i, slow := range requests {
		r, fast := newVolumeRig(t), requests[1-i]
		var fastStatus int
		// The door has read the settings when it asks for the body.
		trace := &httptrace.ClientTrace{Got100Continue: func() { fastStatus, _ = r.asAdmin("PUT", fast.path, fast.body) }}
		req := r.signedBy(r.admin, "PUT", slow.path, slow.body)
		req.Header.Set("Expect", "100-continue")
		resp, err := transport.RoundTrip(req.WithContext(httptrace.WithClientTrace(t.Context(), trace)))
		must(t, err)
		must(t, resp.Body.Close())
		if fastStatus != http.StatusOK || resp.StatusCode != http.StatusConflict {
			t.Errorf("%s: %d, then %s: %d; want 200, then 409", fast.path, fastStatus, slow.path, resp.StatusCode)
		}
	}
}
