# A bucket whose metadata lags keeps the segments that this metadata needs. The disks free theirs.
store name=cloud how=hot:1,cold:1 keys=file
trash how=off
put door=rest path=/one/f size=600000 salt=1
outrun-bucket path=/one/f
