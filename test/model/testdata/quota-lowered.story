# What a write has accepted is stored, even if the quota is lowered before that.
store name=single how=hot:2 keys=file
create door=mount1 path=/quota/f size=300000 salt=1
quota size=50000
flush
read-all door=rest
