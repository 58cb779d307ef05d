package s3

import (
	"net/http"
	"net/url"
	"strings"
	"unicode"
)

// The door never reports success for a request whose meaning it has not honoured. This file enforces that for
// headers, query parameters and form fields, and decodeXML does for bodies. TestSDKFields compares both with the SDK.

// refusalRule names an unsupported header or query parameter that changes the meaning of a request. Ignoring it would report
// success for something that the client did not ask for.
type refusalRule struct {
	name    string                // of a parameter, or of a header in canonical form, where a final "-" makes it a prefix
	affects func(*operation) bool // selects the affected operations; nil: all
	advice  string                // for the error message; may be empty
}

// requestFilter rejects requests that match a refusalRule. It is immutable.
type requestFilter struct {
	headers    []refusalRule
	parameters map[string]refusalRule
	ordinary   map[string]bool // parameters that may be empty and select no operation
}

func (op *operation) reads() bool { return op.method == http.MethodGet || op.method == http.MethodHead }

// readsObject reports whether op reads an object. Web pages add arbitrary parameters to such requests.
func (op *operation) readsObject() bool { return op.object && op.reads() }

// createsOrDeletes reports whether op creates, replaces or deletes a bucket or an object.
func (op *operation) createsOrDeletes() bool {
	return !op.reads() && (op.subresource == "" || op.subresource == "uploads")
}

// storesObject reports whether op is PutObject, CopyObject or CreateMultipartUpload.
func (op *operation) storesObject() bool {
	return op.object && op.createsOrDeletes() && op.method != http.MethodDelete
}

// continuesUpload reports whether op adds a part to a multipart upload, or completes or aborts one.
func (op *operation) continuesUpload() bool { return op.subresource == "uploadId" }

func (op *operation) deletesObject() bool {
	return op.object && op.method == http.MethodDelete && op.subresource == ""
}

// protectiveHeaders returns the rules for the families of headers that protect data. Each family lists its known
// members with the operations that accept them, and ends with its prefix, so that a member that AWS adds later
// is refused. Reads accept them all: they endanger no data, and some clients add a header to every request.
func protectiveHeaders() (list []refusalRule) {
	accept := func(names string, by func(*operation) bool, advice string) {
		for name := range strings.FieldsSeq(names) {
			list = append(list, refusalRule{name, func(op *operation) bool { return !op.reads() && !by(op) }, advice})
		}
	}
	all := func(*operation) bool { return true }
	none := func(*operation) bool { return false }

	accept("X-Amz-Object-Lock-Mode X-Amz-Object-Lock-Retain-Until-Date X-Amz-Object-Lock-Legal-Hold", func(op *operation) bool {
		return op.storesObject() || op.continuesUpload() || op.deletesObject() || op.createsBucket || op.subresource == "delete"
	}, "Send it with the upload, or give the lock in the body of PutObjectRetention or PutObjectLegalHold.")
	accept("X-Amz-Object-Lock-", none, "Use a legal hold, and set the retention date before you release it.")
	accept("X-Amz-Bucket-Object-Lock-Enabled", func(op *operation) bool { return op.createsBucket || op.subresource == "object-lock" },
		"Use PutObjectLockConfiguration.")
	accept("X-Amz-Bucket-Object-Lock-Token", all, "")
	accept("X-Amz-Bucket-Object-Lock-", none, "")
	accept("X-Amz-Mfa", none, "There is no MFA Delete; Object Lock keeps versions from being deleted.")

	const conditions = "Only uploads, copies and deletions of one object take conditions, such as If-Match."
	accept(writeConditions, func(op *operation) bool { return op.storesObject() || op.continuesUpload() || op.deletesObject() }, conditions)
	accept("X-Amz-If-Match-Size X-Amz-If-Match-Last-Modified-Time", (*operation).deletesObject, "Use If-Match.")
	accept("X-Amz-If- X-Amz-Object-If-", none, conditions)
	accept("X-Amz-Expected-Bucket-Owner X-Amz-Source-Expected-Bucket-Owner", all, "")
	accept("X-Amz-Expected- X-Amz-Source-Expected-", none, "")

	accept("X-Amz-Checksum-Algorithm X-Amz-Checksum-Type X-Amz-Checksum-Mode", all, "")
	accept("X-Amz-Checksum-", func(op *operation) bool { // requestBody rejects unknown algorithms
		return op.header != "X-Amz-Copy-Source" && op.subresource != "uploads"
	}, "Name the algorithm in x-amz-checksum-algorithm, and compare the checksum of the result.")

	for suffix := range strings.FieldsSeq("Aws-Kms-Key-Id Bucket-Key-Enabled Context Customer-Algorithm Customer-Key Customer-Key-Md5") {
		accept(sseHeader+"-"+suffix, all, "")
	}
	accept(sseHeader, all, "")
	accept(sseHeader+"-", none, "")

	accept("X-Amz-Copy-Source", func(op *operation) bool { return op.method != http.MethodPut }, "Use CopyObject.")
	accept(`X-Amz-Copy-Source-If-Match X-Amz-Copy-Source-If-None-Match
		X-Amz-Copy-Source-If-Modified-Since X-Amz-Copy-Source-If-Unmodified-Since`, all, "")
	accept("X-Amz-Copy-Source-If-", none, "")
	return list
}

// refusedHeaders returns the rejected headers in matching order. Others are ignored, as at AWS: proxies and SDKs add many.
func refusedHeaders() []refusalRule {
	const whole = "Send the whole object, or its parts as a multipart upload."
	const migrate = "'strake migrate s3://' copies objects with their versions, dates and ETags."
	uploads := func(op *operation) bool { return op.storesObject() && op.header == "" }
	return []refusalRule{
		{name: "Content-Range", affects: uploads, advice: whole}, // curl -C sends it (RFC 9110, 14.5)
		{name: "X-Amz-Write-Offset-Bytes", advice: whole},
		{name: "X-Amz-Copy-Source-Range", affects: (*operation).createsOrDeletes, advice: "Copy a range as a part of a multipart upload."},
		{name: "X-Amz-Rename-", advice: "Copy the object, which shares its data, and delete the source."},
		{name: "X-Amz-Meta-Snowball-Auto-Extract", affects: uploads, advice: "Upload the files one by one, or unpack the archive on a mount."},
		{name: "X-Minio-Extract", advice: "Download the archive, or open it on a mount."},
		{name: "X-Minio-Force-Delete", advice: "Delete the objects and their versions by name, as 'mc rm --recursive --force --versions' does."},
		{name: "X-Minio-Source-", advice: migrate},
		{name: "X-Minio-"},
		{name: "X-Goog-Copy-Source"},
		{name: "X-Goog-If-", advice: "Use If-Match or If-None-Match."},
	}
}

// refusedParameters returns the parameters of unsupported operations. A supported subresource is also rejected on
// requests for which it selects no operation.
func refusedParameters() []refusalRule {
	const replica = "'strake replica create' replicates a volume to another server."
	notInBrowsers := func(op *operation) bool { return !op.readsObject() }
	list := []refusalRule{
		{name: "versionId", affects: func(op *operation) bool {
			return op.createsOrDeletes() && (!op.object || op.method != http.MethodDelete)
		}, advice: "The server chooses the ids of new versions."},
		{name: "partNumber", affects: (*operation).createsOrDeletes, advice: "A part needs an uploadId."},
		{name: "restore", advice: "Every object can be read at once, whatever its storage class."},
		{name: "select", advice: "Query the objects with a client such as DuckDB."},
		{name: "renameObject", advice: "Copy the object, which shares its data, and delete the source."},
		{name: "logging", affects: notInBrowsers, advice: "'strake audit' shows the requests."},
		{name: "annotationName", advice: "Use tags or user metadata."},
		{name: "torrent"},
		{name: "lambdaArn"},
	}
	for name := range strings.FieldsSeq("replication replication-check replication-metrics replication-reset replication-reset-status") {
		list = append(list, refusalRule{name: name, affects: notInBrowsers, advice: replica})
	}
	for name := range strings.FieldsSeq(`Action abac analytics annotation append intelligent-tiering inventory metadataAnnotationTable
		metadataConfiguration metadataInventoryTable metadataJournalTable metadataTable metrics minio-inventory qos qos-metrics session`) {
		list = append(list, refusalRule{name: name, affects: notInBrowsers})
	}
	return list
}

// ordinaryParameters lists the parameters that clients send even with an empty value.
const ordinaryParameters = `allow-unordered bucket-region continuation-token delimiter encoding-type fetch-owner
	key-marker marker max-buckets max-keys max-parts max-uploads metadata part-number-marker partNumber ping prefix
	start-after suffix upload-id-marker version-id-marker versionId`

func newRequestFilter(ops []operation) *requestFilter {
	v := &requestFilter{parameters: map[string]refusalRule{}, ordinary: map[string]bool{}}
	v.headers = append(refusedHeaders(), protectiveHeaders()...)
	for i := range ops {
		switch sub := ops[i].subresource; {
		case sub == "":
		case ops[i].object:
			v.parameters[sub] = refusalRule{name: sub}
		case v.parameters[sub].name == "": // at an object, ?cors or ?location=x only defeats a cache
			v.parameters[sub] = refusalRule{name: sub, affects: func(op *operation) bool { return !op.readsObject() }}
		}
	}
	for _, e := range refusedParameters() {
		v.parameters[e.name] = e
	}
	for name := range strings.FieldsSeq(ordinaryParameters) {
		v.ordinary[name] = true
	}
	return v
}

func (e *refusalRule) applies(op *operation) bool { return e.affects == nil || e.affects(op) }

func (e *refusalRule) notImplemented(what string) error {
	return apiErrorf("NotImplemented", "%s", strings.TrimSpace("Strake does not implement "+what+". "+e.advice))
}

// check refuses a request that asks for more than op does.
func (f *requestFilter) check(op *operation, h http.Header, query url.Values) error {
	for name, values := range h {
		if err := f.checkHeader(op, name, strings.Join(values, ",")); err != nil {
			return err
		}
	}
	fromBrowser := len(query) > 0 && op.readsObject() && h.Get("Authorization") == ""
	for name, values := range query {
		if err := f.checkParameter(op, name, values[0], fromBrowser); err != nil {
			return err
		}
	}
	return nil
}

// headerRule returns the first rule for a header in canonical form, or nil.
func (f *requestFilter) headerRule(name string) *refusalRule {
	for i := range f.headers {
		e := &f.headers[i]
		if name == e.name || strings.HasSuffix(e.name, "-") && strings.HasPrefix(name, e.name) {
			return e
		}
	}
	return nil
}

// checkHeader refuses a header, named in canonical form, unless op accepts it or its value asks for nothing.
func (f *requestFilter) checkHeader(op *operation, name, value string) error {
	e := f.headerRule(name)
	if e == nil || name == op.header || !e.applies(op) {
		return nil
	}
	if value == "" || value == "OFF" || strings.EqualFold(value, "false") || isEmptyChecksum(name, value) {
		return nil
	}
	return e.notImplemented("the header " + name + " for this request")
}

// checkParameter treats an unknown parameter without a value as a subresource. One with a value is ignored, as at AWS.
func (f *requestFilter) checkParameter(op *operation, name, value string, fromBrowser bool) error {
	if name == op.subresource || name == "" || value == "" && f.ordinary[name] {
		return nil
	}
	e, known := f.parameters[name]
	switch {
	case known && e.applies(op):
	case isHeader(name):
		return f.checkHeader(op, http.CanonicalHeaderKey(name), value)
	case value != "" || fromBrowser || !unicode.IsLetter(rune(name[0])):
		return nil
	}
	return e.notImplemented("?" + name + " for this request")
}

// isHeader reports whether a parameter stands for a header, as in a presigned URL.
func isHeader(parameter string) bool {
	first, _, ok := strings.Cut(parameter, "-")
	return ok && (strings.EqualFold(first, "x") || strings.EqualFold(first, "content") || first == "response")
}

// checkForm refuses the fields of a form that would be refused as headers of an upload. It also refuses a
// protective header in h that no field repeats: the form's signature covers only the fields, so only those apply.
func (f *requestFilter) checkForm(fields map[string]string, h http.Header) error {
	for name, values := range h {
		if f.headerRule(name) != nil && values[0] != fields[strings.ToLower(name)] {
			return apiErrorf("NotImplemented", "Strake does not apply the header %s to a form: send it as a field", name)
		}
	}
	put := &operation{method: http.MethodPut, object: true}
	for name, value := range fields {
		if err := f.checkHeader(put, http.CanonicalHeaderKey(name), value); err != nil {
			return err
		}
	}
	return nil
}

// forceDeleteBucket serves X-Minio-Force-Delete for empty buckets only. MinIO's clients send it for those too.
func forceDeleteBucket(q *request) error {
	err := q.deleteBucket()
	if err != nil && toAPIError(err).Code == "BucketNotEmpty" && !strings.EqualFold(q.r.Header.Get("X-Minio-Force-Delete"), "false") {
		return apiErrorf("NotImplemented",
			"Strake does not delete a bucket with its content: %v. Delete its objects and their versions first.", err)
	}
	return err
}
