if grep -q broken /app/www/version; then
    echo "fatal: the template checkout.html is missing" >&2
    exit 3
fi
trap exit TERM
httpd -f -p 8080 -h /app/www &
wait
