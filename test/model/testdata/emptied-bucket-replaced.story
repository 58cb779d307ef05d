# A bucket is emptied, and replaces itself. Retiring the old drive must not delete the new one's copies.
store name=cloud how=hot:2,cold:1 keys=file
put door=rest path=/one/f size=600000 salt=1
destroy name=d how=complete
complete
