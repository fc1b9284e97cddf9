# Runs the commands of the Compose file's services, which services.sh defines as functions, in the
# root directory of the image. Runs in ./sandbox.

. /run/test/services.sh
cd /run/test/image
mkdir dev proc
mount --rbind /dev dev
mount -t proc proc proc
echo '127.0.0.1 localhost master worker gateway' >etc/hosts
test "$(grep -c 'BEGIN CERTIFICATE' etc/ssl/certs/ca-certificates.crt)" -gt 100

service_certs
service_certs # as on a second start
service_master &
service_worker &
service_gateway &
for port in 19999 30000 20010; do
	curl -fs --retry 60 --retry-delay 1 --retry-all-errors -o /dev/null http://127.0.0.1:$port/readyz
done
echo hello | service_cli fs put - /greeting
grep hello srv/forebay/greeting
echo "Authorization: Bearer $(service_cli auth token create root)" | curl -fsS --cacert certs/gateway/g1/ca.crt -H @- \
	'https://localhost:20009/api/v1/files?path=/greeting' | grep hello
service_cli admin doctor
