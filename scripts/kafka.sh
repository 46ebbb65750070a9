#!/usr/bin/env bash
# Downloads the Apache Kafka broker that tests and drills start, once, into ${ANKUSA_CACHE:-~/.cache/ankusa}/kafka/libs.
# The jars are listed in scripts/kafka-jars.txt. MAVEN_REPOSITORY selects a mirror of Maven Central.
#
# Needs curl. Prints nothing if Kafka is already installed.
set -euo pipefail
cd "$(dirname "$0")"

cache=${ANKUSA_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/ankusa}
repository=${MAVEN_REPOSITORY:-https://repo.maven.apache.org/maven2}
mkdir -p "$cache"

# Take a lock: concurrent test setups share the cache.
exec 9>"$cache/kafka.lock"
flock 9

root=$cache/kafka
cmp --silent kafka-jars.txt "$root/installed" && exit

echo "kafka: downloading Apache Kafka into $root" >&2
rm -rf "$root"
mkdir -p "$root/libs"
grep -v '^#' kafka-jars.txt | while read -r sha256 path; do
  jar=$root/libs/${path##*/}
  curl --fail --silent --show-error --location --retry 5 --output "$jar" "$repository/$path"
  sha256sum --check --quiet <<<"$sha256  $jar"
done
cp kafka-jars.txt "$root/installed"
