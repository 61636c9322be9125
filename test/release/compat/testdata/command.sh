#!/bin/sh
# The COMMAND of the tests. It appends its environment and arguments to the file in REPORT.
{
	env -0
	printf 'ARGUMENTS=%s\0' "$# $*"
} >>"$REPORT"
case $1 in
hold) echo process $$ && exec cat ;;
exit) exit "$2" ;;
kill) kill -KILL $$ ;;
esac
