"""The demos `make demo` and `make play`. The product never imports them."""
