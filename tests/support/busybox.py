"""A container image made of this machine's static busybox, because the tests reach no registry."""

import io
import tarfile

IMAGE = "weavenet-test/busybox:1"
PROGRAMS = "cat grep hostname httpd id ip ls nc nslookup ping sh sleep tar true wc wget"
PAGE = b"hello\n"


def busybox_image() -> bytes:
    """Return a tar archive for `docker import`, with `PROGRAMS` in `/bin` and a page for `httpd` in `/www`."""
    with io.BytesIO() as file:
        with tarfile.open(fileobj=file, mode="w") as tar:
            tar.add("/bin/busybox", "bin/busybox")
            for program in PROGRAMS.split():
                link = tarfile.TarInfo(f"bin/{program}")
                link.type, link.linkname = tarfile.SYMTYPE, "busybox"
                tar.addfile(link)
            page = tarfile.TarInfo("www/index.html")
            page.size = len(PAGE)
            tar.addfile(page, io.BytesIO(PAGE))
        return file.getvalue()
