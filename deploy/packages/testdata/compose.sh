# Runs the commands of the Compose file's services, which services.sh defines as functions, with the
# user and directories of the image. Runs in ./sandbox.

. /run/test/services.sh
dpkg-deb --fsys-tarfile /run/test/dist/forebay_*.deb | tar -x -C / ./usr/bin/forebay
bash -eu /run/test/image.sh
echo '127.0.0.1 master worker gateway' >>/etc/hosts

service_certs
service_certs # as on a second start
service_master &
service_worker &
service_gateway &
for port in 19999 30000 20010; do
	curl -fs --retry 60 --retry-delay 1 --retry-all-errors -o /dev/null http://127.0.0.1:$port/readyz
done
echo hello | service_cli fs put - /greeting
grep hello /srv/forebay/greeting
echo "Authorization: Bearer $(service_cli auth token create root)" | curl -fsS --cacert /certs/gateway/g1/ca.crt -H @- \
	'https://localhost:20009/api/v1/files?path=/greeting' | grep hello
service_cli admin doctor
