//go:build !purego

#include "textflag.h"

// SHA-256 (FIPS 180-4) of two messages with the SHA extensions. The first has its state in
// X1 and X2 and its schedule in X3 to X6, the second in X7 and X8, and X9 to X12.
// SHA256RNDS2 takes its words from X0.

// LOAD reads words 4*g to 4*g+3 of both blocks.
#define LOAD(g, a, b) \
	VMOVDQU (16*g)(SI), a; \
	VMOVDQU (16*g)(DX), b; \
	VPSHUFB X15, a, a;     \
	VPSHUFB X15, b, b

// ROUNDS does rounds 4*g to 4*g+3 of both, with the words in a and b.
#define ROUNDS(g, a, b) \
	VPADDD      (16*g)(AX), a, X0; \
	VPSHUFD     $0x0e, X0, X13;    \
	SHA256RNDS2 X0, X1, X2;        \
	VPADDD      (16*g)(AX), b, X0; \
	VPSHUFD     $0x0e, X0, X14;    \
	SHA256RNDS2 X0, X7, X8;        \
	VMOVDQA     X13, X0;           \
	SHA256RNDS2 X0, X2, X1;        \
	VMOVDQA     X14, X0;           \
	SHA256RNDS2 X0, X8, X7

// NEXT replaces the oldest four words of a schedule, w0, with the next four.
#define NEXT(w0, w1, w2, w3) \
	SHA256MSG1 w1, w0;          \
	VPALIGNR   $4, w2, w3, X13; \
	VPADDD     X13, w0, w0;     \
	SHA256MSG2 w3, w0

// func blocks(state *[2][8]uint32, a, b *byte, n int)
TEXT ·blocks(SB), NOSPLIT, $0-32
	MOVQ state+0(FP), DI
	MOVQ a+8(FP), SI
	MOVQ b+16(FP), DX
	MOVQ n+24(FP), CX
	LEAQ roots<>(SB), AX

	VMOVDQU swap<>(SB), X15
	VMOVDQU 0(DI), X1
	VMOVDQU 16(DI), X2
	VMOVDQU 32(DI), X7
	VMOVDQU 48(DI), X8

loop:
	PREFETCHT0 1024(SI)
	PREFETCHT0 1024(DX)
	LOAD(0, X3, X9)
	LOAD(1, X4, X10)
	LOAD(2, X5, X11)
	LOAD(3, X6, X12)

	ROUNDS(0, X3, X9)
	NEXT(X3, X4, X5, X6)
	NEXT(X9, X10, X11, X12)
	ROUNDS(1, X4, X10)
	NEXT(X4, X5, X6, X3)
	NEXT(X10, X11, X12, X9)
	ROUNDS(2, X5, X11)
	NEXT(X5, X6, X3, X4)
	NEXT(X11, X12, X9, X10)
	ROUNDS(3, X6, X12)
	NEXT(X6, X3, X4, X5)
	NEXT(X12, X9, X10, X11)
	ROUNDS(4, X3, X9)
	NEXT(X3, X4, X5, X6)
	NEXT(X9, X10, X11, X12)
	ROUNDS(5, X4, X10)
	NEXT(X4, X5, X6, X3)
	NEXT(X10, X11, X12, X9)
	ROUNDS(6, X5, X11)
	NEXT(X5, X6, X3, X4)
	NEXT(X11, X12, X9, X10)
	ROUNDS(7, X6, X12)
	NEXT(X6, X3, X4, X5)
	NEXT(X12, X9, X10, X11)
	ROUNDS(8, X3, X9)
	NEXT(X3, X4, X5, X6)
	NEXT(X9, X10, X11, X12)
	ROUNDS(9, X4, X10)
	NEXT(X4, X5, X6, X3)
	NEXT(X10, X11, X12, X9)
	ROUNDS(10, X5, X11)
	NEXT(X5, X6, X3, X4)
	NEXT(X11, X12, X9, X10)
	ROUNDS(11, X6, X12)
	NEXT(X6, X3, X4, X5)
	NEXT(X12, X9, X10, X11)
	ROUNDS(12, X3, X9)
	ROUNDS(13, X4, X10)
	ROUNDS(14, X5, X11)
	ROUNDS(15, X6, X12)

	VPADDD  0(DI), X1, X1
	VPADDD  16(DI), X2, X2
	VPADDD  32(DI), X7, X7
	VPADDD  48(DI), X8, X8
	VMOVDQU X1, 0(DI)
	VMOVDQU X2, 16(DI)
	VMOVDQU X7, 32(DI)
	VMOVDQU X8, 48(DI)
	ADDQ    $64, SI
	ADDQ    $64, DX
	SUBQ    $64, CX
	JA      loop
	RET

// The shuffle that reads big-endian words.
DATA swap<>+0(SB)/8, $0x0405060700010203
DATA swap<>+8(SB)/8, $0x0c0d0e0f08090a0b
GLOBL swap<>(SB), RODATA|NOPTR, $16

// The constants K of FIPS 180-4, 4.2.2.
DATA roots<>+0(SB)/8, $0x71374491428a2f98
DATA roots<>+8(SB)/8, $0xe9b5dba5b5c0fbcf
DATA roots<>+16(SB)/8, $0x59f111f13956c25b
DATA roots<>+24(SB)/8, $0xab1c5ed5923f82a4
DATA roots<>+32(SB)/8, $0x12835b01d807aa98
DATA roots<>+40(SB)/8, $0x550c7dc3243185be
DATA roots<>+48(SB)/8, $0x80deb1fe72be5d74
DATA roots<>+56(SB)/8, $0xc19bf1749bdc06a7
DATA roots<>+64(SB)/8, $0xefbe4786e49b69c1
DATA roots<>+72(SB)/8, $0x240ca1cc0fc19dc6
DATA roots<>+80(SB)/8, $0x4a7484aa2de92c6f
DATA roots<>+88(SB)/8, $0x76f988da5cb0a9dc
DATA roots<>+96(SB)/8, $0xa831c66d983e5152
DATA roots<>+104(SB)/8, $0xbf597fc7b00327c8
DATA roots<>+112(SB)/8, $0xd5a79147c6e00bf3
DATA roots<>+120(SB)/8, $0x1429296706ca6351
DATA roots<>+128(SB)/8, $0x2e1b213827b70a85
DATA roots<>+136(SB)/8, $0x53380d134d2c6dfc
DATA roots<>+144(SB)/8, $0x766a0abb650a7354
DATA roots<>+152(SB)/8, $0x92722c8581c2c92e
DATA roots<>+160(SB)/8, $0xa81a664ba2bfe8a1
DATA roots<>+168(SB)/8, $0xc76c51a3c24b8b70
DATA roots<>+176(SB)/8, $0xd6990624d192e819
DATA roots<>+184(SB)/8, $0x106aa070f40e3585
DATA roots<>+192(SB)/8, $0x1e376c0819a4c116
DATA roots<>+200(SB)/8, $0x34b0bcb52748774c
DATA roots<>+208(SB)/8, $0x4ed8aa4a391c0cb3
DATA roots<>+216(SB)/8, $0x682e6ff35b9cca4f
DATA roots<>+224(SB)/8, $0x78a5636f748f82ee
DATA roots<>+232(SB)/8, $0x8cc7020884c87814
DATA roots<>+240(SB)/8, $0xa4506ceb90befffa
DATA roots<>+248(SB)/8, $0xc67178f2bef9a3f7
GLOBL roots<>(SB), RODATA|NOPTR, $256
