# After the lost files were written again, the drives that had their only copies can be removed without force.
store name=cluster how=hot:2+1 keys=file
put door=rest path=/one/f size=700000 salt=1
recover door=s3 how=alone
