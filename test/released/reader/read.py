#!/usr/bin/python3
"""Extracts a volume or a snapshot from the drives of a Strake store, without Strake.

This program was written from docs/internals/formats.md alone, and follows its sections. It only reads the drives, and
holds the metadata in memory. It leaves out the trash and earlier versions of S3 objects, and does not decrypt SSE-C
objects. It names what it cannot read, writes zeros instead, and then exits with 1.

On Debian it needs python3-{argon2,crc32c,cryptography,nacl,zstandard}.
"""
import argparse
import bisect
import contextlib
import functools
import glob
import hashlib
import hmac
import itertools
import json
import os
import re
import stat
import struct
import sys
from pathlib import Path

import argon2.low_level
import nacl.bindings
import nacl.exceptions
import zstandard
from crc32c import crc32c
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM


class Unreadable(Exception):
    """Something is missing, damaged, or of an unknown version."""


def need(condition, otherwise):
    if not condition:
        raise Unreadable(otherwise)


complaints = []


def complain(text):
    complaints.append(text)
    print("read.py:", text, file=sys.stderr)


@contextlib.contextmanager
def reported(path):
    """Lets the extraction go on after a failure."""
    try:
        yield
    except (Unreadable, OSError) as error:
        complain(f"{os.fsdecode(path)!r}: {error}")


def readable(function, candidates):
    """Yields function(c) for each candidate c that can be read."""
    for candidate in candidates:
        try:
            yield function(candidate)
        except (Unreadable, OSError):
            continue


# Notation

def le(b): return int.from_bytes(b, "little")
def be(b): return int.from_bytes(b, "big")
def be32(n): return n.to_bytes(4, "big")
def be64(n): return n.to_bytes(8, "big")
def mac(key, message): return hmac.digest(key, message, "sha256")
def hkdf(key, salt, info): return mac(mac(salt, key), info + b"\1")


def unseal(key, nonce, sealed, ad):
    try:
        if len(nonce) == 24:
            return nacl.bindings.crypto_aead_xchacha20poly1305_ietf_decrypt(sealed, ad, nonce, key)
        return AESGCM(key).decrypt(nonce, sealed, ad)
    except (InvalidTag, nacl.exceptions.CryptoError):
        raise Unreadable("decryption failed") from None


def checked(b, start):
    """Returns b without the CRC that ends it."""
    need(b.startswith(start) and crc32c(b[:-4]) == le(b[-4:]), f"no intact header that starts with {start}")
    return b[:-4]


class Fields:
    """Reads consecutive fields."""

    def __init__(self, data, at=0):
        self.data, self.at = data, at

    def take(self, n):
        need(self.at + n <= len(self.data), "truncated")
        self.at += n
        return self.data[self.at - n:self.at]

    def uv(self):
        n = shift = 0
        while (b := self.int(1)) & 128:
            n, shift = n | (b & 127) << shift, shift + 7
        return n | b << shift

    def iv(self):
        u = self.uv()
        return (u >> 1) ^ -(u & 1)

    def int(self, n): return le(self.take(n))
    def str(self): return self.take(self.uv())
    def rest(self): return self.take(len(self.data) - self.at)
    def more(self): return self.at < len(self.data)
    def time(self): return self.iv(), self.uv()


def copy_back(out, offset, n):
    need(0 < offset <= len(out), "bad offset of a copy")
    source = out[len(out) - offset:len(out) - offset + n]
    out += (source * (n // len(source) + 1))[:n]


def s2(block):
    f, out, offset = Fields(block), bytearray(), 0
    size = f.uv()
    while f.more() and len(out) <= size:
        t = f.int(1)
        x = t >> 2
        if t & 3 == 0:
            out += f.take((x if x < 60 else f.int(x - 59)) + 1)
            continue
        if t & 3 > 1:
            offset, n = f.int(2 if t & 3 == 2 else 4), x + 1
        elif new := (t >> 5) * 256 + f.int(1):
            offset, n = new, (x & 7) + 4
        else:
            c = x & 7
            n = c + 4 if c < 5 else (8, 260, 65540)[c - 5] + f.int(c - 4)
        copy_back(out, offset, n)
    need(len(out) == size, "bad S2 length")
    return bytes(out)


def minlz(block):
    def long(x): return x + 4 if x < 61 else 64 + f.int(x - 60)
    f, out, offset = Fields(block), bytearray(), 1
    need(f.int(1) == 0, "not a MinLZ block")
    size = f.uv()
    while f.more() and len(out) <= size:
        t, literals = f.int(1), 0
        if t & 3 == 0:
            n = (t >> 3) + 1 if t >> 3 < 29 else 30 + f.int((t >> 3) - 28)
            if t & 4 == 0:
                out += f.take(n)
                continue
        elif t & 3 == 1:
            offset, x = (t >> 6) + 4 * f.int(1) + 1, t >> 2 & 15
            n = x + 4 if x < 15 else 18 + f.int(1)
        elif t & 3 == 2:
            offset, n = f.int(2) + 64, long(t >> 2)
        elif t & 7 == 3:
            offset, n, literals = f.int(2) + 64, (t >> 5) + 4, (t >> 3 & 3) + 1
        else:
            w = t + 256 * f.int(3)
            offset, n, literals = (w >> 11) + 65536, long(w >> 5 & 63), t >> 3 & 3
        out += f.take(literals)
        copy_back(out, offset, n)
    need(len(out) == size, "bad MinLZ length")
    return bytes(out)


BLAKE3_IV = struct.unpack(">8I", bytes.fromhex("6a09e667bb67ae853c6ef372a54ff53a510e527f9b05688c1f83d9ab5be0cd19"))
BLAKE3_MIXES = ((0, 4, 8, 12), (1, 5, 9, 13), (2, 6, 10, 14), (3, 7, 11, 15),
                (0, 5, 10, 15), (1, 6, 11, 12), (2, 7, 8, 13), (3, 4, 9, 14))


def blake3_nodes(key, data, counters, flags, first, last):
    """Returns the chaining values of equally long nodes, one for each counter. first and last are further flags of a
    node's first and last block. For speed, one long integer holds a word of every node, in 64 bits each."""
    def lanes(words): return le(struct.pack(f"<{n}Q", *words))
    n = len(counters)
    size, ones, counter = len(data) // n, lanes([1] * n), lanes(counters)
    data += bytes(-size % 64)
    words, mask, h = struct.unpack(f"<{len(data) // 4}I", data), 0xffffffff * ones, [w * ones for w in key]
    for at in range(0, size, 64):
        m = [lanes(words[at // 4 + i::len(words) // n]) for i in range(16)]
        domain = flags | (first if at == 0 else 0) | (last if at + 64 >= size else 0)
        v = h + [w * ones for w in BLAKE3_IV[:4]] + [counter, 0, min(64, size - at) * ones, domain * ones]
        for _ in range(7):
            for (a, b, c, d), x, y in zip(BLAKE3_MIXES, m[::2], m[1::2]):
                for word, r, s in (x, 16, 12), (y, 8, 7):
                    v[a] = v[a] + v[b] + word & mask
                    v[d] = ((t := v[d] ^ v[a]) >> r | t << 32 - r) & mask
                    v[c] = v[c] + v[d] & mask
                    v[b] = ((t := v[b] ^ v[c]) >> s | t << 32 - s) & mask
            m = [m[i] for i in (2, 6, 3, 10, 7, 0, 4, 13, 1, 11, 12, 5, 9, 14, 15, 8)]
        h = [v[i] ^ v[i + 8] for i in range(8)]
    columns = (struct.unpack(f"<{n}Q", w.to_bytes(8 * n, "little")) for w in h)
    return b"".join(struct.pack("<8I", *node) for node in zip(*columns))


@functools.lru_cache(16)
def blake3(key, data):
    """BLAKE3 of at least one byte, in the keyed mode unless key is None. Debian 12 has no library for it."""
    start, end, parent, root = 1, 2, 4, 8
    key, mode = (struct.unpack("<8I", key), 16) if key else (BLAKE3_IV, 0)
    n = (len(data) - 1) // 1024
    level = blake3_nodes(key, data[:n * 1024], range(n), mode, start, end) if n else b""
    level += blake3_nodes(key, data[n * 1024:], [n], mode, start, end if n else end | root)
    while n := len(level) // 64:  # an odd node moves up as it is
        level = blake3_nodes(key, level[:n * 64], [0] * n, mode | parent, 0, root * (len(level) == 64)) + level[n * 64:]
    return level


def sha256(key, data): return mac(key, data) if key else hashlib.sha256(data).digest()


# Drives

HEX = "[0-9a-f]" * 16


def find(roots, pattern):
    return [p for root in roots for p in sorted(glob.glob(os.path.join(glob.escape(root), pattern)))]


def load(path):
    data = Path(path).read_bytes()
    return data[:-40] if data[-40:].startswith(b"strkobj") else data


# Keyring

def mlkem_decapsulate(d, public, c):
    """ML-KEM-768 of FIPS 203, which Debian 12 lacks. It omits the implicit rejection and does not run in constant time:
    that suits an offline reader whose next step authenticates the result, and nothing else."""
    def numbers(b, bits): return [le(b) >> bits * i & (1 << bits) - 1 for i in range(256)]
    def decompress(b, bits): return [(y * q + (1 << bits - 1)) >> bits for y in numbers(b, bits)]
    q, sigma = 3329, hashlib.sha3_512(d + b"\3").digest()[32:]
    w = decompress(c[960:], 4)
    for i in range(3):  # w = v - s·u modulo X^256 + 1
        u = decompress(c[320 * i:320 * (i + 1)], 10)
        for j, bits in enumerate(numbers(hashlib.shake_256(sigma + bytes([i])).digest(128), 4)):
            s = (bits & 3).bit_count() - (bits >> 2).bit_count()
            w = [a - s * b for a, b in zip(w, [-b for b in u[256 - j:]] + u[:256 - j])]
    m = sum((q < 4 * (a % q) < 3 * q) << i for i, a in enumerate(w)).to_bytes(32, "little")
    return hashlib.sha3_512(m + hashlib.sha3_256(public).digest()).digest()[:32]


def master_key(seed, wrapping):
    e, c, public = hashlib.shake_256(seed).digest(96), wrapping[-1168:], wrapping[-1168 - 1216:-1168]
    x = X25519PrivateKey.from_private_bytes(e[64:]).exchange(X25519PublicKey.from_public_bytes(c[1088:1120]))
    shared = hashlib.sha3_256(mlkem_decapsulate(e[:32], public[:1184], c[:1088]) + x + c[1088:1120] + public[1184:]
                              + bytes.fromhex("5c2e2f2f5e5c")).digest()
    s, info = b"HPKE-v1HPKE" + bytes.fromhex("647a00010002"), b"strake keyring master v1" + wrapping[:-1168]
    context = b"\0" + mac(b"", s + b"psk_id_hash") + mac(b"", s + b"info_hash" + info)
    secret = mac(shared, s + b"secret")
    key = mac(secret, b"\0\x20" + s + b"key" + context + b"\1")
    nonce = mac(secret, b"\0\x0c" + s + b"base_nonce" + context + b"\1")[:12]
    return unseal(key, nonce, c[1120:], b"")


def open_keyring(copies, kind, secret):
    """Returns the store key, and for each volume its id key, its data keys by version, and its hash."""
    rings = list(readable(lambda b: checked(b, (b"STRKKEYS\2\0", b"STRKKEYS\3\0", b"STRKKEYS\4\0")), copies))
    need(rings, "no intact keyring: are these the drives?")
    ring = max(rings, key=lambda b: le(b[16 + le(b[12:16]):][:8]))
    f, wrappings = Fields(ring, 16), []
    for _ in range(le(ring[10:12])):
        start, its_kind, ident, _ = f.at, f.int(1), f.take(8), f.take(8)
        _, parameters, seed, _ = f.take(f.int(1)), f.take(f.int(2)), f.take(f.int(2)), f.take(1216 + 1168)
        if its_kind == kind:
            wrappings.append((b"strake keyring seed v1" + ident + parameters, parameters, seed, ring[start:f.at]))

    def unwrap(candidate):
        ad, p, seed, wrapping = candidate
        key = secret if kind == 2 else argon2.low_level.hash_secret_raw(
            secret, p[:16], le(p[16:20]), le(p[20:24]), p[24], 32, argon2.low_level.Type.ID, 0x13)
        need(len(key) == 32, "not a key file")
        return master_key(unseal(key, seed[:12], seed[12:], ad), wrapping)
    master = next(readable(unwrap, wrappings), None)
    need(master, "wrong password or key file")
    body = Fields(unseal(master, ring[f.at + 8:f.at + 20], ring[f.at + 24:], ring[:f.at + 24]))
    store_key, volumes = body.take(32), {}
    for _ in range(body.int(4)):
        number = body.int(4)
        volumes[number] = None, {}
        if body.int(1):
            volumes[number] = body.take(32), {body.int(4): body.take(40)[8:] for _ in range(body.int(4))}
    need(ring[8] == 2 or body.int(1) in (14, 15), "unknown format")
    for number in volumes:
        algorithm = body.take(2)[0] if ring[8] >= 3 else 0
        need(algorithm < 2, "unknown hash")
        volumes[number] += ((sha256, blake3)[algorithm],)
    return store_key, volumes


# Shards

EXP = list(itertools.accumulate(range(254), lambda a, _: a << 1 ^ (0x11d if a & 128 else 0), initial=1))
LOG = {a: i for i, a in enumerate(EXP)}
def mul(a, b): return a and b and EXP[(LOG[a] + LOG[b]) % 255]
def div(a, b): return a and EXP[(LOG[a] - LOG[b]) % 255]


def rebuild(blocks, i):
    """Returns the block of shard i from those of k others, by index. The rows of V are powers, so the bytes at one
    position are the values of a polynomial at the shards' indexes, and interpolation equals inverting rows of M."""
    total = 0
    for j, block in blocks.items():
        factor = functools.reduce(mul, (div(i ^ other, j ^ other) for other in blocks if other != j), 1)
        total ^= le(block.translate(bytes(mul(factor, b) for b in range(256))))
    return total.to_bytes(max(map(len, blocks.values())), "little")


def join_shards(shards):
    """Yields a segment for each set of shards that agree. A block that is beyond repair has zeros."""
    sets = {}
    for header, shard in readable(lambda s: (checked(s[:64], b"strakeEC\1\0\1"), s), shards):
        sets.setdefault((header[11], header[12], le(header[32:40]), le(header[40:44])), []).append((header, shard))
    for (k, _, n, size), members in sets.items():
        span = -(-n // (k * size)) * size
        segment = bytearray(k * span)
        for r in range(span // size):
            blocks, at = {}, 64 + r * (size + 4)
            for header, shard in members:
                i = header[13]
                length = max(0, min(size, n - (i * span if i < k else 0) - r * size))
                block, crc = shard[at:at + length], le(shard[at + length:at + length + 4])
                if not length or crc32c(header + struct.pack("<I", r) + block) == crc:
                    blocks[i] = block
            for i in range(k):
                if i in blocks or len(blocks) >= k:
                    block = blocks[i] if i in blocks else rebuild(dict(sorted(blocks.items())[:k]), i)
                    segment[i * span + r * size:i * span + r * size + len(block)] = block
        yield bytes(segment[:n])


# Batches, and the metadata on drives

def batches(data):
    """Yields the number and the operations of each batch."""
    f = Fields(data)
    while f.more():
        magic, crc, head = f.take(4), f.int(4), f.take(20)
        operations = f.take(le(head[:4]))
        need(magic == b"SKB1" and crc32c(head + operations) == crc, "damaged batch")
        yield le(head[4:12]), operations


def apply(meta, operations):
    f = Fields(operations)
    while f.more():
        kind, key = f.int(1), f.str()
        need(kind in (1, 2, 3), f"unknown operation {kind}")
        if kind == 1:
            meta[key] = f.str()
        elif kind == 2:
            meta.pop(key, None)
        else:
            f.take(8)


def drive_metadata(drives, store_key):
    def end(path): return int(os.path.basename(path)[:16], 16), int(path[-16:], 16)

    def read(path):
        f, out = Fields(load(path)), []
        header = f.take(64)
        key = hkdf(store_key, checked(header, b"STRKMETA\1\0")[44:], b"strake metadata v1")
        for index in itertools.count():
            block = f.take(f.int(4))
            out += batches(s2(unseal(key, index.to_bytes(11, "big") + bytes([not f.more()]), block, header)))
            if not f.more():
                return le(header[12:20]), le(header[28:36]), out
    checkpoints, logs = find(drives, f"meta/c/{HEX}-{HEX}"), find(drives, f"meta/b/{HEX}-{HEX}-{HEX}")
    newest = next(readable(read, sorted(checkpoints, key=end, reverse=True)), None)
    need(newest, "no intact checkpoint")
    (epoch, seq, content), meta = newest, {}
    for _, operations in content:
        apply(meta, operations)
    unread = (p for p in sorted(logs, key=os.path.basename) if (epoch, seq) < end(p) < (epoch + 1, 0))
    for _, _, content in readable(read, unread):
        for number, operations in content:
            if number == seq + 1:
                apply(meta, operations)
                seq = number
    if max(map(end, checkpoints + logs)) > (epoch, seq):
        complain(f"the metadata after batch {seq} is missing or damaged: later changes are lost")
    return meta


# Metadata in a bucket

def integers(f, n):
    e = f.int(1)
    base, width = f.int(8) if e & 128 else 0, e & 127
    f.take(-f.at % width if width else 0)
    return [base + f.int(width) for _ in range(n)]


def slices(f, ends):
    return [f.data[f.at + a:f.at + b] for a, b in zip(ends, ends[1:])]


def table_keys(f, n):
    bundle = 1 << f.int(1)
    parts, keys = iter(slices(f, [0] + integers(f, 1 + -(-n // bundle) + n))), []
    common = next(parts)
    for row in range(n):
        if row % bundle == 0:
            prefix = common + next(parts)
        suffix = next(parts)
        keys.append(prefix + suffix if suffix or row % bundle == 0 else keys[-1])
    return keys


def table_rows(table):
    """Yields the key, the trailer and the value of each row."""
    def block(offset, length, skip):
        data, compression = table[offset:offset + length], table[offset + length]
        need(compression < 2, f"unknown compression {compression} in a table")
        f = Fields(s2(data) if compression else data, skip + 1)
        columns, rows = f.int(2), f.int(4)
        return rows, [Fields(f.data, le(f.take(5)[1:])) for _ in range(columns)]

    def listed(offset, length):
        n, columns = block(offset, length, 0)
        return list(zip(integers(columns[1], n), integers(columns[2], n)))
    footer = Fields(table[-61:], 1)
    blocks = listed(*[footer.uv() for _ in range(4)][2:])
    if footer.data[41] & 32:
        blocks = [b for index in blocks for b in listed(*index)]
    for offset, length in blocks:
        n, c = block(offset, length, 4)
        yield from zip(table_keys(c[0], n), integers(c[2], n), slices(c[4], integers(c[4], n + 1)))


def bucket_metadata(bucket, store_key):
    def read(name):
        data = load(f"{bucket}/meta/{name}")
        header, kind, body = checked(data[:64], b"STRKBUCK"), data[10], data[64:]
        need(le(header[8:10]) in ((1, 2) if kind == 1 else (1,)), f"{name} has an unknown version")
        key = hkdf(store_key, header[36:], b"strake bucket v1")
        if kind != 5:
            return kind, Fields(s2(unseal(key, bytes(12), body, data[:64])))
        pages = (body[at:at + 65552] for at in range(0, len(body), 65552))
        return kind, b"".join(unseal(key, i.to_bytes(12, "big"), page, data[:64]) for i, page in enumerate(pages))
    f, rows = read("head")[1], []
    _, epoch, number, salt, n = f.str(), f.uv(), f.uv(), f.take(24), f.uv()
    if number:
        f = read(f"manifest/{epoch:016x}-{number:016x}-{salt.hex()}")[1]
        f.uv()
        for _ in range(2 * f.uv()):
            f.str()
        for _ in range(f.uv()):
            _, _, epoch, _, salt = f.str(), f.uv(), f.uv(), f.uv(), f.take(24)
            rows += table_rows(read(f"table/{epoch:016x}-{salt.hex()}")[1])
    newest = {key: (trailer & 255, value) for key, trailer, value in sorted(rows)}
    meta = {key: value[1:] for key, (kind, value) in newest.items() if kind in (1, 18) and value.startswith(b"v")}
    seq = be(meta[b"\xffseq"][:8]) if number else 0
    while os.path.exists(f"{bucket}/meta/journal/{n:016}"):
        kind, f = read(f"journal/{n:016}")
        for number, operations in batches(f.rest()) if kind == 3 else ():
            if number > seq:
                need(number == seq + 1, f"batch {seq + 1} is missing")
                apply(meta, operations)
                seq = number
        n += 8 if kind == 6 else 1
    return meta


# Frames and segments

def decompress(compression, data, length):
    try:
        return (bytes, s2, lambda b: zstandard.decompress(b, length), minlz)[compression](data)
    except zstandard.ZstdError as error:
        raise Unreadable(error) from None


def open_frame(frame, volume_keys):
    """Returns the chunk in a frame, and the id that is computed from it."""
    header, body = checked(frame[:80], (b"SF\1", b"SF\2")), Fields(frame, 80)
    compression, cipher, blocks, volume, version, index, length, n = struct.unpack_from("<3xBBxHIIIII", header)
    need(volume in volume_keys, "unknown volume")
    id_key, data_keys, chunk_hash = volume_keys[volume]
    need(compression < 4 and cipher < 3 and (not cipher or version in data_keys), "unknown algorithm or key")
    key, tag = (hkdf(data_keys[version], header[28:44], b"strake frame key v1"), 16) if cipher else (None, 8)

    def part(number, size):
        sealed = body.take(size + tag)
        if not cipher:
            return sealed[:-tag]  # The chunk id makes the checksum redundant.
        return unseal(key, bytes(12 * cipher - 8) + be32(number) + be32(index), sealed, header)
    if header[2] == 1:
        data = decompress(compression, part(0, n - tag), length)
    else:
        data = bytearray()
        table = struct.iter_unpack("<HH", part(1, 4 * blocks)) if compression else [(1, None)] * blocks
        for i, (pages, stored) in enumerate(table):
            size = min(pages * 8192, length - len(data))
            block = part(2 + i, stored or size)
            data += block if len(block) == size else decompress(compression, block, size)
    need(len(data) == length > 0, "wrong length of a chunk")
    return data, chunk_hash(id_key, bytes(data))


class Store:
    """The keys, the metadata and the chunks of the main store or of a metadata group."""

    def __init__(self, roots, kind, secret):
        self.drives = roots + find(roots, "drive")
        if bucket := next((root for root in roots if find([root], "keys/keyring")), None):
            self.key, self.volume_keys = open_keyring([load(bucket + "/keys/keyring")[24:]], kind, secret)
            self.meta = bucket_metadata(bucket, self.key)
        else:
            self.key, self.volume_keys = open_keyring(self.files("meta/keyring*"), kind, secret)
            self.meta = drive_metadata(roots, self.key)
        need(self.meta.get(b"F") == b"strake-meta\2", "unknown version of the metadata")
        self.sorted = sorted(self.meta)

    def files(self, pattern):
        return readable(load, find(self.drives, pattern))

    def scan(self, prefix):
        """Returns the records that start with prefix, by the rest of their keys."""
        keys = (self.sorted[i] for i in range(bisect.bisect_left(self.sorted, prefix), len(self.sorted)))
        return {key[len(prefix):]: self.meta[key] for key in itertools.takewhile(lambda k: k.startswith(prefix), keys)}

    @functools.lru_cache(4)
    def copies(self, segment):
        name = f"{segment[14]:02x}/{segment.hex()}"
        return [*self.files("seg/" + name), *join_shards(self.files(f"shd/{name}-[0-9][0-9]"))]

    def directory(self, copy):
        """Returns the location of each chunk of a segment."""
        footer = checked(copy[-64:-8], b"")
        data = copy[le(footer[16:20]):][:le(footer[20:24])]
        key = hkdf(self.key, footer[:16], b"strake directory key v1")
        data = unseal(key, bytes(12), data, copy[:64] + footer) if footer[36] else data[:-8]
        return {chunk: (footer[:16], at, n) for chunk, at, n in struct.iter_unpack("<32sII24x", data)}

    @functools.cached_property
    def directories(self):
        names = (os.path.basename(path)[:32] for path in find(self.drives, f"s[eh][gd]/*/{HEX}{HEX}*"))
        return [d for name in sorted(set(names)) for d in readable(self.directory, self.copies(bytes.fromhex(name)))]

    def frames(self, vol, chunk):
        """Yields the frames that should hold a chunk: those at its location, then those that a search finds."""
        f = Fields(self.meta.get(b"C" + vol + chunk, b""))
        need(f.more() and f.int(1) == 1, f"no record of chunk {chunk.hex()}")
        _, segment, at, n = f.uv(), f.take(16), f.uv(), f.uv()
        if segment[15] & 1:
            f = Fields(self.meta.get(b"J" + vol + segment + be32(at), b""))
            need(f.int(1) == 2, "unknown form of a journal frame")
            f.take(32), f.uv(), f.uv()
            for _ in range(f.uv()):
                f.str(), [f.uv() for _ in range(6)]
            f.uv()
            yield f.rest()
        yield from (copy[at:at + n] for copy in self.copies(segment))
        for segment, at, n in (d[chunk] for d in self.directories if chunk in d):
            yield from (copy[at:at + n] for copy in self.copies(segment))

    def chunk(self, frames, chunk_id):
        """Returns the content of the first frame that has that chunk id."""
        def read(frame):
            data, its_id = open_frame(frame, self.volume_keys)
            need(its_id == chunk_id, "wrong chunk id")
            return data
        data = next(readable(read, frames), None)
        need(data, f"no intact copy of chunk {chunk_id.hex()}")
        return data


# Records

class Tree:
    """A volume as it is now, or as one of its snapshots sees it."""

    def __init__(self, store, name, snapshot):
        self.store, self.history, self.limit, self.paths = store, [], 1 << 64, {}
        need(b"v" + name in store.meta, f"no such volume: there are {list(map(os.fsdecode, store.scan(b'v')))}")
        self.vol = be32(Fields(store.meta[b"v" + name]).uv())
        if snapshot is not None:
            names = store.scan(b"g" + self.vol)
            need(snapshot in names, f"no such snapshot: there are {list(map(os.fsdecode, names))}")
            f, wanted, number = Fields(store.meta[b"V" + self.vol]), Fields(names[snapshot]).uv(), 0
            need(f.int(1) == 2, "unknown form of a volume")
            f.str(), f.time(), [f.uv() for _ in range(7)]
            for _ in range(f.uv()):
                number, limit, _ = number + f.uv(), f.uv(), f.uv()
                self.limit = limit if number == wanted else self.limit
                self.history += [number] if number >= wanted else []

    def records(self, letter, ino):
        """Returns the records of one kind of an inode, by the rest of their keys."""
        if ino >= self.limit:
            return {}
        found = self.store.scan(letter + self.vol + be64(ino))
        for number in reversed(self.history):
            for tail, value in self.store.scan(b"H" + self.vol + be32(number) + letter + be64(ino)).items():
                found[tail] = value[1:] if value[0] else None
        return {tail: value for tail, value in sorted(found.items()) if value is not None}

    def inode(self, ino):
        """Returns the fields of an I record, at its attr."""
        f = Fields(self.records(b"I", ino).get(b"", b""))
        need(f.take(2)[0] == 2, f"unknown form of inode {ino}")
        return f

    def extract(self, path, kind, ino, attr, parents=()):
        """Creates path, which must not exist: so no link is followed, and nothing is overwritten."""
        _, mode, uid, gid, _, rdev, size, _, _ = (attr.uv() for _ in range(9))
        (born, _), atime, mtime, _ = (attr.time() for _ in range(4))
        if kind == 2 and (path.endswith(b"/.s3~versions") or any(rdev == p & 0xffffffff | 1 << 31 for p in parents)):
            return
        if kind != 2 and ino in self.paths:
            os.link(self.paths[ino], path, follow_symlinks=False)
            return
        if kind == 1:
            self.write_file(path, ino, size)
        elif kind == 2:
            self.write_directory(path, ino, parents)
        elif kind == 3:
            os.symlink(attr.str(), path)
        else:
            need(4 <= kind <= 7, f"unknown type {kind}")
            os.mknod(path, (stat.S_IFCHR, stat.S_IFBLK, stat.S_IFIFO, stat.S_IFSOCK)[kind - 4], rdev)
        self.paths[ino] = path
        if os.geteuid() == 0:
            os.chown(path, uid, gid, follow_symlinks=False)
        for name, value in self.records(b"X", ino).items():
            if not name.startswith((b"user.strake.", b"trusted.strake.")):
                with reported(path):
                    os.setxattr(path, name, value, follow_symlinks=False)
        if kind != 3:
            os.chmod(path, mode)
        os.utime(path, ns=tuple((born + s) * 10**9 + ns for s, ns in (atime, mtime)), follow_symlinks=False)

    def write_directory(self, path, ino, parents):
        os.mkdir(path, 0o700)
        for name, value in self.records(b"D", ino).items():
            with reported(path + b"/" + name):
                need(name not in (b"", b".", b"..") and not re.search(b"[/\0]", name), "invalid name")
                f = Fields(value)
                form, kind, child, _ = f.int(1), f.int(1), f.uv(), f.uv()
                need(form in (1, 2), "unknown form of a dentry")
                self.extract(path + b"/" + name, kind, child, f if form == 1 else self.inode(child), (*parents, ino))

    def write_file(self, path, ino, size):
        with open(path, "xb") as file:
            for end, value in self.records(b"E", ino).items():
                f = Fields(value)
                kind, length = f.int(1), f.uv()
                need(kind in (1, 2, 3), "unknown kind of extent")
                if kind != 3:
                    chunk_id, offset, _ = f.take(32), f.uv(), f.uv()
                    frames = [f.rest()] if kind == 2 else self.store.frames(self.vol, chunk_id)
                    file.seek(be(end) - length)
                    with reported(path):
                        file.write(self.store.chunk(frames, chunk_id)[offset:offset + length])
            file.truncate(size)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    unlock = parser.add_mutually_exclusive_group(required=True)
    unlock.add_argument("--password-file", help="a file in UTF-8")
    unlock.add_argument("--key-file", help="a file of 32 bytes")
    parser.add_argument("--volume", default="main", type=os.fsencode)
    parser.add_argument("--snapshot", type=os.fsencode)
    parser.add_argument("--to", required=True, type=os.fsencode, help="a directory that does not exist yet")
    parser.add_argument("drives", nargs="+", metavar="DRIVE", help="a drive's directory, or a copy of a store's bucket")
    args = parser.parse_args()
    if args.key_file:
        secret = 2, Path(args.key_file).read_bytes()
    else:
        secret = 1, Path(args.password_file).read_bytes().rstrip()
    store, name = Store(args.drives, *secret), args.volume
    for moved in map(json.loads, store.scan(b"pvolume.elsewhere.").values()):
        if moved["name"].encode() == args.volume:
            store, name = Store(find(args.drives, f".strake/groups/{moved['group']:d}"), *secret), moved["there"].encode()
    tree = Tree(store, name, args.snapshot)
    tree.extract(args.to, 2, 1, tree.inode(1))


if __name__ == "__main__":
    try:
        main()
    except (Unreadable, OSError) as failure:
        complain(failure)
    sys.exit(1 if complaints else 0)
