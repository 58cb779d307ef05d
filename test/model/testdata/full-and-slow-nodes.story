# With room on one node only, every door refuses a write instead of waiting. A slow node is named, and costs no safety.
store name=cluster keys=file
full-nodes how=hot:2
slow-node door=s3 how=hot:2+1
