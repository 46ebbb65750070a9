#!/usr/bin/env bash
# Checks that the manual still has each code block that the parts run. CI runs only this, because the parts are too slow for it.
. tests/hosts/common.sh ''
grep --no-filename --only-matching --perl-regexp "\b(follow|manual) \K\w+/[\w-]+ ('[^']+'|\S+)" tests/hosts/{guest.sh,parts/*.sh} |
  while read -r page text; do manual "$page" "${text//\'/}" >/dev/null; done
