# With a further group, a new bucket is a volume there. All doors reach it, and it moves like any other.
store name=cluster how=hot:2 keys=file
group-add
bucket-create name=bucket
group-remove
