"""Judges the record of a soak again, and fails as the soak does."""

import argparse
import sys
from pathlib import Path

from soak import report, store

if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("record", type=Path, help="the file record.json in the folder that the soak has named")
    parser.add_argument("--json", action="store_true", help="print the result as JSON")
    arguments = parser.parse_args()
    try:
        record = store.load(arguments.record)
    except (OSError, ValueError, KeyError, TypeError) as error:
        parser.error(f"{arguments.record} is no record of this soak: {error!r}")
    sys.exit(0 if report.show(record, arguments.json) else 1)
