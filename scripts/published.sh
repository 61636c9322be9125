# shellcheck shell=bash
# The published modules, for the scripts that read this file in the top folder of a clone.

module=github.com/interlock-go/lock
# The libraries require only the root module, and replace it with its folder. The command
# requires the root module and libraries, and has their checksums in its go.sum.
libraries=(mysql kubernetes s3 mongodb lockotel zookeeper/kerberos storetest internal/harness/torture)
command=cmd/interlock

# pins prints the path and version of each module of ours that the one in $1 requires.
pins() { grep -oE "$module(/[^ ]+)? v[^ ]+" "$1/go.mod"; }

# require sets the pins of the module in $1, and tidies it. $2 has a path and a version on each line.
require() {
	local path
	for path in $(pins "$1" | cut -d' ' -f1); do
		go mod edit -require "$path@$(awk -v path="$path" '$1 == path { print $2 }' <<<"$2")" "$1/go.mod"
		[ "$1" != $command ] || go mod edit -dropreplace "$path" "$1/go.mod"
	done
	scripts/local-origin go mod tidy -C "$1"
}
