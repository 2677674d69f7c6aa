#!/usr/bin/env bash
# Prints the path of Google's license classifier, which go-licenses uses too. go-licenses itself reads only one license file for each package.
exec bash "$(dirname "$0")/tool.sh" github.com/google/licenseclassifier/v2/tools/identify_license v2.0.0
