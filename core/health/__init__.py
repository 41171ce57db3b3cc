"""Types that describe a host's health: problem codes, diagnostic results and drop counters."""
