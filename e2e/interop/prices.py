"""Generates usage of real models, and has the package genai-prices compute its cost.

Usage: prices.py FOLDER COUNT

FOLDER has the packages of requirements-prices.txt. The program prints one JSON object: a file of prices in Noria's format with
the package's own prices, and COUNT calls with their costs. It makes no connection.
"""

import json
import random
import sys
from datetime import datetime, timezone
from decimal import Decimal

sys.path.insert(0, sys.argv[1])

from genai_prices import Usage
from genai_prices.data import providers
from genai_prices.types import TieredPrices

NOW = datetime(2026, 11, 16, 12, tzinfo=timezone.utc)

# The package's name for the price of each kind of token.
TOKENS = {
    "input": "input_mtok",
    "cached": "cache_read_mtok",
    "cache_write": "cache_write_mtok",
    "cache_write_long": "cache_write_1h_mtok",
    "input_audio": "input_audio_mtok",
    "output": "output_mtok",
    "reasoning": "output_reasoning_mtok",
    "output_audio": "output_audio_mtok",
}


def contexts(model):
    """Returns the package's description of each service tier of a model."""
    found = {"": None}
    for variant in model.price_variants or ():
        name = variant.when.get("service_tier") or variant.when.get("processing")
        if name and name != "default" and len(variant.when) == 1:
            found[name] = variant.when
    return found


def cliffs(price):
    """Returns the lengths of prompts above which a price changes."""
    return {tier.start for value in vars(price).values() if isinstance(value, TieredPrices) for tier in value.tiers}


def fields(price, start):
    """Returns the fields for the prompts that are just longer than start."""
    found = {}
    for kind, key in TOKENS.items():
        value = getattr(price, key)
        if isinstance(value, TieredPrices):
            value = ([value.base] + [tier.price for tier in value.tiers if tier.start <= start])[-1]
        if value is not None:
            found[kind] = format(value, "f")
    if price.web_searches_kcount is not None:
        found["searches"] = format(price.web_searches_kcount / 1000, "f")
    return found


def is_comparable(price):
    """Reports whether Noria's format can hold a price exactly."""
    if price.input_mtok is None or price.output_mtok is None or price.requests_kcount is not None:
        return False
    return all(Decimal(text) * 10**6 % 1 == 0 for start in {0} | cliffs(price) for text in fields(price, start).values())


def entry(prices, starts):
    """Returns a model's entry. The package prices a tier that lacks a cliff as flat, so the tier gets all cliffs of the model."""
    tiers = {name: fields(price, 0) | {f"above_{start}": fields(price, start) for start in starts} for name, price in prices.items()}
    own = tiers.pop("")
    return own | {"service_tiers": tiers} if tiers else own


def generate(rng, starts):
    """Returns counts by kind. Half of the prompts for a model with cliffs are at one, or a token from it."""
    prompt = int(10 ** rng.uniform(0, 6.1))
    if starts and rng.random() < 0.5:
        prompt = rng.choice(starts) + rng.choice([-1, 0, 1])
    counts = {"searches": rng.choice([0, 0, 1, 7])}
    kinds = list(TOKENS)
    for rest, (plain, *others) in [(prompt, kinds[:5]), (int(10 ** rng.uniform(0, 5)), kinds[5:])]:
        for kind in others:
            counts[kind] = rng.choice([0, rng.randint(0, rest)])
            rest -= counts[kind]
        counts[plain] = rest
    return counts


def usage_of(c):
    """Returns counts in the package's form, in which a general count includes the more specific ones."""
    written = c["cache_write"] + c["cache_write_long"]
    return Usage(
        input_tokens=c["input"] + c["cached"] + written + c["input_audio"],
        cache_read_tokens=c["cached"],
        cache_write_tokens=written,
        cache_write_1h_tokens=c["cache_write_long"],
        input_audio_tokens=c["input_audio"],
        cache_audio_read_tokens=0,
        output_tokens=c["output"] + c["reasoning"] + c["output_audio"],
        output_reasoning_tokens=c["reasoning"],
        output_audio_tokens=c["output_audio"],
        web_searches=c["searches"],
    )


def main():
    entries, models = {}, []
    for provider in providers:
        for model in provider.models:
            prices = {name: model.get_prices(NOW, context) for name, context in contexts(model).items()}
            name = f"{provider.id}/{model.id}".lower()
            if name not in entries and all(map(is_comparable, prices.values())):
                starts = sorted(set().union(*map(cliffs, prices.values())))
                entries[name] = entry(prices, starts)
                models.append((name, provider, model, starts))
    rng = random.Random(43)
    groups = [models, [m for m in models if m[3]], [m for m in models if m[2].price_variants]]
    calls = []
    for _ in range(int(sys.argv[2])):
        name, provider, model, starts = rng.choice(rng.choice(groups))
        tier, context = rng.choice(list(contexts(model).items()))
        counts = generate(rng, starts)
        cost = model.calc_price(usage_of(counts), provider, genai_request_timestamp=NOW, price_context=context).total_price
        calls.append({"model": name, "tier": tier, "counts": counts, "cost": format(cost, "f")})
    text = "".join(f"{json.dumps(name)}: {json.dumps(prices)}\n" for name, prices in entries.items())
    json.dump({"prices": text, "calls": calls}, sys.stdout)


main()
