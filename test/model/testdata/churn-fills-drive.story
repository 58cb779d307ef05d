# Old metadata, which has the data of small fsyncs, does not fill a small drive.
store name=small how=hot:2 keys=file
churn
