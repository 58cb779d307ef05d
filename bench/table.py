"""Reads lines of "row subject rate", and prints each row's medians and the first subject's ratio to the others."""

import statistics
import sys

rows = {}
for line in sys.stdin:
    row, subject, rate = line.split()
    rows.setdefault(row, {}).setdefault(subject, []).append(float(rate))

for row, rates in rows.items():
    medians = {subject: statistics.median(figures) for subject, figures in rates.items()}
    first, *others = medians.values()
    cells = [f"{subject} {x:.4g}" if x < 1000 else f"{subject} {x:.0f}" for subject, x in medians.items()]
    ratios = [f"{first / x:.2f}" for x in others]
    print(row, *cells, *ratios, sep=" | ")
