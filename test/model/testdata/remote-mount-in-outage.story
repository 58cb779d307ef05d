# A remote mount's create waits for the journal in the bucket. The status must count it.
store name=bucket keys=file
bucket-outage door=remote1 how=reset via=mount1
