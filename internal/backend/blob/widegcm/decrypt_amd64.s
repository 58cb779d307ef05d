//go:build !purego

#include "textflag.h"

// AES-256 in counter mode and GHASH, sixteen blocks at a time, two in each register.
// Y0 to Y7 are the key stream, Y8 a round key, Y9 the next two counters with their bytes
// reversed, Y10 to Y12 the low, middle and high part of the sum of products, and Y15 the
// shuffle that reverses the bytes of a block. No branch or address depends on key or data.

// COUNT starts two blocks of key stream with round key 0.
#define COUNT(y) \
	VPSHUFB Y15, Y9, y;          \
	VPADDD  two<>(SB), Y9, Y9;   \
	VPXOR   Y8, y, y

// ROUND applies round key i to all of the key stream.
#define ROUND(op, i) \
	VBROADCASTI128 (16*i)(AX), Y8; \
	op             Y8, Y0, Y0;     \
	op             Y8, Y1, Y1;     \
	op             Y8, Y2, Y2;     \
	op             Y8, Y3, Y3;     \
	op             Y8, Y4, Y4;     \
	op             Y8, Y5, Y5;     \
	op             Y8, Y6, Y6;     \
	op             Y8, Y7, Y7

// MULTIPLY adds the products of blocks 2*i and 2*i+1 and their powers of H.
#define MULTIPLY(i) \
	VMOVDQU    (32*i)(SI), Y13;             \
	VPSHUFB    Y15, Y13, Y13;               \
	VPCLMULQDQ $0x00, (32*i)(BX), Y13, Y14; \
	VPXOR      Y14, Y10, Y10;               \
	VPCLMULQDQ $0x01, (32*i)(BX), Y13, Y14; \
	VPXOR      Y14, Y11, Y11;               \
	VPCLMULQDQ $0x10, (32*i)(BX), Y13, Y14; \
	VPXOR      Y14, Y11, Y11;               \
	VPCLMULQDQ $0x11, (32*i)(BX), Y13, Y14; \
	VPXOR      Y14, Y12, Y12

// FOLD is one of the two steps of the Montgomery reduction: it cancels 64 bits of from.
#define FOLD(from, to) \
	VPCLMULQDQ $0x00, poly<>(SB), from, Y14; \
	VPSHUFD    $0x4e, from, from;            \
	VPXOR      from, to, to;                 \
	VPXOR      Y14, to, to

// STORE decrypts blocks 2*i and 2*i+1.
#define STORE(i, y) \
	VPXOR   (32*i)(SI), y, y; \
	VMOVDQU y, (32*i)(DI)

// func decrypt(keys *roundKeys, powers *[16]element, sum, counter *element, dst, src *byte, n int)
TEXT ·decrypt(SB), NOSPLIT, $0-56
	MOVQ keys+0(FP), AX
	MOVQ powers+8(FP), BX
	MOVQ sum+16(FP), R8
	MOVQ counter+24(FP), R9
	MOVQ dst+32(FP), DI
	MOVQ src+40(FP), SI
	MOVQ n+48(FP), CX

	VBROADCASTI128 reverse<>(SB), Y15
	VBROADCASTI128 (R9), Y9
	VPADDD         second<>(SB), Y9, Y9
	VMOVDQU        (R8), X12

loop:
	VBROADCASTI128 (AX), Y8
	COUNT(Y0)
	COUNT(Y1)
	COUNT(Y2)
	COUNT(Y3)
	COUNT(Y4)
	COUNT(Y5)
	COUNT(Y6)
	COUNT(Y7)

	// The hash so far is added to the first block.
	VMOVDQU    (SI), Y13
	VPSHUFB    Y15, Y13, Y13
	VPXOR      Y12, Y13, Y13
	VPCLMULQDQ $0x00, (BX), Y13, Y10
	VPCLMULQDQ $0x01, (BX), Y13, Y11
	VPCLMULQDQ $0x10, (BX), Y13, Y14
	VPCLMULQDQ $0x11, (BX), Y13, Y12
	VPXOR      Y14, Y11, Y11

	ROUND(VAESENC, 1)
	MULTIPLY(1)
	ROUND(VAESENC, 2)
	MULTIPLY(2)
	ROUND(VAESENC, 3)
	ROUND(VAESENC, 4)
	MULTIPLY(3)
	ROUND(VAESENC, 5)
	MULTIPLY(4)
	ROUND(VAESENC, 6)
	ROUND(VAESENC, 7)
	MULTIPLY(5)
	ROUND(VAESENC, 8)
	MULTIPLY(6)
	ROUND(VAESENC, 9)
	ROUND(VAESENC, 10)
	MULTIPLY(7)
	ROUND(VAESENC, 11)
	FOLD(Y10, Y11)
	ROUND(VAESENC, 12)
	FOLD(Y11, Y12)
	ROUND(VAESENC, 13)
	ROUND(VAESENCLAST, 14)
	VEXTRACTI128 $1, Y12, X14
	VPXOR        X14, X12, X12

	STORE(0, Y0)
	STORE(1, Y1)
	STORE(2, Y2)
	STORE(3, Y3)
	STORE(4, Y4)
	STORE(5, Y5)
	STORE(6, Y6)
	STORE(7, Y7)
	ADDQ $256, SI
	ADDQ $256, DI
	SUBQ $256, CX
	JA   loop

	VMOVDQU X12, (R8)
	VMOVDQU X9, (R9)
	VZEROUPPER
	RET

// EXPAND makes round key i, in old, of the two before it (FIPS 197, 5.2).
#define EXPAND(i, old, last, rcon, word) \
	VAESKEYGENASSIST $rcon, last, X2; \
	VPSHUFD          $word, X2, X2;   \
	VPSLLDQ          $4, old, X3;     \
	VPXOR            X3, old, old;    \
	VPSLLDQ          $8, old, X3;     \
	VPXOR            X3, old, old;    \
	VPXOR            X2, old, old;    \
	VMOVDQU          old, (16*i)(AX)

// func expand(keys *roundKeys, key *[32]byte)
TEXT ·expand(SB), NOSPLIT, $0-16
	MOVQ    keys+0(FP), AX
	MOVQ    key+8(FP), BX
	VMOVDQU (BX), X0
	VMOVDQU 16(BX), X1
	VMOVDQU X0, (AX)
	VMOVDQU X1, 16(AX)
	EXPAND(2, X0, X1, 0x01, 0xff)
	EXPAND(3, X1, X0, 0x00, 0xaa)
	EXPAND(4, X0, X1, 0x02, 0xff)
	EXPAND(5, X1, X0, 0x00, 0xaa)
	EXPAND(6, X0, X1, 0x04, 0xff)
	EXPAND(7, X1, X0, 0x00, 0xaa)
	EXPAND(8, X0, X1, 0x08, 0xff)
	EXPAND(9, X1, X0, 0x00, 0xaa)
	EXPAND(10, X0, X1, 0x10, 0xff)
	EXPAND(11, X1, X0, 0x00, 0xaa)
	EXPAND(12, X0, X1, 0x20, 0xff)
	EXPAND(13, X1, X0, 0x00, 0xaa)
	EXPAND(14, X0, X1, 0x40, 0xff)
	RET

DATA reverse<>+0(SB)/8, $0x08090a0b0c0d0e0f
DATA reverse<>+8(SB)/8, $0x0001020304050607
GLOBL reverse<>(SB), RODATA|NOPTR, $16

DATA second<>+0(SB)/8, $0x0000000000000000
DATA second<>+8(SB)/8, $0x0000000000000000
DATA second<>+16(SB)/8, $0x0000000000000001
DATA second<>+24(SB)/8, $0x0000000000000000
GLOBL second<>(SB), RODATA|NOPTR, $32

DATA two<>+0(SB)/8, $0x0000000000000002
DATA two<>+8(SB)/8, $0x0000000000000000
DATA two<>+16(SB)/8, $0x0000000000000002
DATA two<>+24(SB)/8, $0x0000000000000000
GLOBL two<>(SB), RODATA|NOPTR, $32

DATA poly<>+0(SB)/8, $0xc200000000000000
DATA poly<>+8(SB)/8, $0x0000000000000000
DATA poly<>+16(SB)/8, $0xc200000000000000
DATA poly<>+24(SB)/8, $0x0000000000000000
GLOBL poly<>(SB), RODATA|NOPTR, $32
