"""Prints the seconds from opening the link of `shoal ui` to its drawn map, in five new browsers: `picture.py LINK`."""

import sys
import tempfile

from selenium import webdriver
from selenium.webdriver.chrome.service import Service

FLAGS = [
    "--headless",
    "--no-sandbox",
    "--window-size=1400,900",
    "--disable-dev-shm-usage",
    "--disable-background-networking",
    "--disable-component-update",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
]
# The frame after the one that has found the map begins when that one is painted.
DRAWN = """
const done = arguments[0];
const tell = () => done(performance.now());
const look = () => requestAnimationFrame(document.querySelector('.cells, .matrix') ? tell : look);
look();
"""

options = webdriver.ChromeOptions()
for flag in FLAGS:
    options.add_argument(flag)
for _ in range(5):
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as home:
        service = Service("/usr/bin/chromedriver", env={"HOME": home, "TMPDIR": home, "PATH": "/usr/bin:/bin"})
        with webdriver.Chrome(service=service, options=options) as driver:
            driver.get(sys.argv[1])
            print(driver.execute_async_script(DRAWN) / 1000)
