// Command hnsw writes the assembly kernels of package hnsw. Some of them run one part of a step of
// a walk, others run a whole step. To run the command, use "go generate" in index/hnsw.
package main

import (
	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	. "github.com/mmcloughlin/avo/reg"

	"github.com/vectord/vectord/index/asm/rows"
)

// line is the size of a cache line in bytes.
const line = 64

func main() {
	visit()
	visitVisible()
	prefetchLinks()
	admit()
	for _, d := range []rows.Distance{rows.Dot, rows.Euclid} {
		hop(d, rows.NewVNNI(d))
		hop(d, rows.NewAVX512(d))
	}
	hop(rows.Sketch, rows.NewAVX512(rows.Sketch))
	Generate()
}

// param loads a parameter of the function.
func param(name string) GPVirtual {
	r := GP64()
	Load(Param(name), r)
	return r
}

// visit writes the kernel that visits the links of one node.
func visit() {
	TEXT("visitAMD64", NOSPLIT, "func(links *uint32, width int, words *uint64, limit uint64, met *uint32, rows *byte, rowSize int, lines int) int")
	Pragma("noescape")
	Doc("visitAMD64 marks the links below limit as visited, writes the new ones to met and returns their",
		"number. It prefetches the first lines of their codes. met must have room for width links.")
	met := param("met")
	n := unvisited(param("links"), param("width"), param("words"), param("limit"), met)
	prefetchRows(met, n, param("rows"), param("rowSize"), param("lines"))
	Store(n, ReturnIndex(0))
	RET()
}

// unvisited writes code that marks the links below limit as visited, and copies the new ones to
// met. It returns the register with their number, and overwrites links and width. Whether a link
// was visited is unpredictable, so the code adds 0 or 1 to the number instead of branching.
func unvisited(links, width, words, limit, met GPVirtual) GPVirtual {
	n := GP64()
	XORL(n.As32(), n.As32())
	Label("visit")
	slot, word, bits := GP64(), GP64(), GP64()
	MOVL(Mem{Base: links}, slot.As32())
	ADDQ(Imm(4), links)
	CMPL(slot.As32(), limit.As32())
	JAE(LabelRef("beyond"))
	MOVL(slot.As32(), word.As32())
	SHRL(Imm(6), word.As32())
	MOVQ(Mem{Base: words, Index: word, Scale: 8}, bits)
	MOVL(slot.As32(), Mem{Base: met, Index: n, Scale: 4})
	BTSQ(slot, bits)
	MOVQ(bits, Mem{Base: words, Index: word, Scale: 8})
	SBBQ(I32(-1), n) // adds 1 unless the bit was set
	Label("visitNext")
	DECQ(width)
	JNZ(LabelRef("visit"))
	JMP(LabelRef("visited"))
	Label("beyond")
	CMPL(slot.As32(), I32(-1)) // the end of the row
	JNE(LabelRef("visitNext"))
	Label("visited")
	return n
}

// visitVisible writes the kernel that visits a node's links, but only those that match a filter. It
// does not mark the other links as visited.
func visitVisible() {
	TEXT("visitVisibleAMD64", NOSPLIT, "func(links *uint32, width int, words *uint64, allow *uint64, limit uint64, met *uint32, rows *byte, rowSize int, lines int) int")
	Pragma("noescape")
	Doc("visitVisibleAMD64 does the same as visitAMD64, but only for links whose bits in allow are set.",
		"Both words and allow must have a bit for every slot below limit.")
	links, width, words, allow := param("links"), param("width"), param("words"), param("allow")
	limit, met := param("limit"), param("met")
	n := GP64()
	XORL(n.As32(), n.As32())

	Label("visit")
	slot, word, bits, fresh := GP64(), GP64(), GP64(), GP64()
	MOVL(Mem{Base: links}, slot.As32())
	ADDQ(Imm(4), links)
	CMPL(slot.As32(), limit.As32())
	JAE(LabelRef("beyond"))
	MOVL(slot.As32(), word.As32())
	SHRL(Imm(6), word.As32())
	MOVL(slot.As32(), Mem{Base: met, Index: n, Scale: 4})
	MOVQ(Mem{Base: words, Index: word, Scale: 8}, bits)
	ANDNQ(Mem{Base: allow, Index: word, Scale: 8}, bits, fresh) // new and allowed
	SHRXQ(slot, fresh, fresh)
	ANDL(Imm(1), fresh.As32())
	ADDQ(fresh, n)
	SHLXQ(slot, fresh, fresh)
	ORQ(fresh, bits)
	MOVQ(bits, Mem{Base: words, Index: word, Scale: 8})
	Label("visitNext")
	DECQ(width)
	JNZ(LabelRef("visit"))
	JMP(LabelRef("visited"))
	Label("beyond")
	CMPL(slot.As32(), I32(-1)) // the end of the row
	JNE(LabelRef("visitNext"))

	Label("visited")
	prefetchRows(met, n, param("rows"), param("rowSize"), param("lines"))
	Store(n, ReturnIndex(0))
	RET()
}

// prefetchLinks writes the kernel that prefetches a row of links of the default width.
func prefetchLinks() {
	TEXT("prefetchLinksAMD64", NOSPLIT, "func(links *uint32)")
	Pragma("noescape")
	Doc("prefetchLinksAMD64 prefetches two cache lines.")
	links := param("links")
	PREFETCHT0(Mem{Base: links})
	PREFETCHT0(Mem{Base: links, Disp: line})
	RET()
}

// prefetchRows prefetches the first cache lines of the codes of n slots.
func prefetchRows(met, n, codes, size, lines GPVirtual) {
	i, row, left := GP64(), GP64(), GP64()
	XORL(i.As32(), i.As32())
	JMP(LabelRef("prefetchMore"))
	Label("prefetch")
	MOVL(Mem{Base: met, Index: i, Scale: 4}, row.As32())
	IMULQ(size, row)
	ADDQ(codes, row)
	MOVQ(lines, left)
	Label("prefetchLine")
	PREFETCHT0(Mem{Base: row})
	ADDQ(Imm(line), row)
	DECQ(left)
	JNZ(LabelRef("prefetchLine"))
	INCQ(i)
	Label("prefetchMore")
	CMPQ(i, n)
	JLT(LabelRef("prefetch"))
}

// admit writes the kernel that inserts keys into a candidate list.
func admit() {
	TEXT("admitAVX512", NOSPLIT, "func(keys *uint64, n int, capacity int, bound uint64, slots *uint32, distances *int32, count int, links *uint32, linkBytes int) (size int, lowest int)")
	Pragma("noescape")
	Doc("admitAVX512 makes a key for each slot, and inserts the keys below bound into the sorted array",
		"keys. There are count slots, and n keys in the array. If the array has capacity keys, its last key",
		"is dropped. It prefetches the links of each inserted slot. It returns the new number of keys, and",
		"the lowest position at which it inserted a key, or a number beyond all positions if it inserted",
		"none.",
		"There must be eight zeros before keys, and room for eight more keys after its capacity.")
	n := param("n")
	lowest := insertKeys(param("keys"), n, param("capacity"), param("bound"), param("slots"), param("distances"), param("count"),
		param("links"), param("linkBytes"))
	VZEROUPPER()
	Store(n, ReturnIndex(0))
	Store(lowest, ReturnIndex(1))
	RET()
}

// insertKeys inserts keys, changes n, and returns the lowest position of an inserted key. It
// overwrites bound, slots, distances and count. To insert a key, it starts at the end and moves
// eight keys at a time up by one position, until a block contains a smaller key. That costs one
// branch misprediction per key and needs no search.
func insertKeys(keys, n, capacity, bound, slots, distances, count, links, linkBytes GPVirtual) GPVirtual {
	lowest := GP64()
	MOVQ(I32(1<<31-1), lowest)

	Label("keys")
	TESTQ(count, count)
	JLE(LabelRef("done"))
	here, lanes := GP32(), GP32()
	MOVL(I32(16), here)
	CMPQ(count, Imm(16))
	CMOVLLT(count.As32(), here)
	MOVL(I32(-1), lanes)
	BZHIL(here, lanes, lanes)
	valid := K()
	KMOVW(lanes, valid)
	ds, most := ZMM(), ZMM()
	VMOVDQU32_Z(Mem{Base: distances}, valid, ds)
	high := GP64()
	MOVQ(bound, high)
	SHRQ(Imm(32), high)
	BTCL(Imm(31), high.As32())
	VPBROADCASTD(high.As32(), most)
	near := K()
	VPCMPD(Imm(2), most, ds, valid, near) // distance <= that of bound
	candidates := GP32()
	KMOVW(near, candidates)
	TESTL(candidates, candidates)
	JZ(LabelRef("next"))

	Label("candidate")
	lane := GP64()
	TZCNTL(candidates, lane.As32())
	key, slot := GP64(), GP64()
	MOVL(Mem{Base: distances, Index: lane, Scale: 4}, key.As32())
	MOVL(Mem{Base: slots, Index: lane, Scale: 4}, slot.As32())
	BTCL(Imm(31), key.As32())
	SHLQ(Imm(32), key)
	LEAQ(Mem{Base: key, Index: slot, Scale: 2}, key)
	CMPQ(key, bound)
	JAE(LabelRef("rejected"))
	IMULQ(linkBytes, slot)
	PREFETCHT0(Mem{Base: links, Index: slot, Scale: 1})
	PREFETCHT0(Mem{Base: links, Index: slot, Scale: 1, Disp: line})

	wide := ZMM()
	VPBROADCASTQ(key, wide)
	end := GP64()
	LEAQ(Mem{Base: keys, Index: n, Scale: 8}, end)
	Label("shift")
	moving, beyond := ZMM(), K()
	VMOVDQU64(Mem{Base: end, Disp: -64}, moving)
	VPCMPUQ(Imm(6), wide, moving, beyond) // keys > key
	VMOVDQU64(moving, beyond, Mem{Base: end, Disp: -56})
	mask := GP32()
	KMOVB(beyond, mask)
	CMPL(mask, Imm(0xff))
	JNE(LabelRef("place"))
	SUBQ(Imm(64), end)
	JMP(LabelRef("shift"))
	Label("place")
	POPCNTL(mask, mask)
	back := GP64()
	MOVL(mask, back.As32())
	NEGQ(back)
	LEAQ(Mem{Base: end, Index: back, Scale: 8}, end)
	MOVQ(key, Mem{Base: end})
	SUBQ(keys, end)
	SHRQ(Imm(3), end)
	CMPQ(end, lowest)
	CMOVQLT(end, lowest)

	CMPQ(n, capacity)
	JGE(LabelRef("full"))
	INCQ(n)
	CMPQ(n, capacity)
	JLT(LabelRef("rejected"))
	Label("full")
	last := GP64()
	MOVQ(Mem{Base: keys, Index: n, Scale: 8, Disp: -8}, last)
	CMPQ(last, bound)
	CMOVQCS(last, bound)
	Label("rejected")
	BLSRL(candidates, candidates)
	JNZ(LabelRef("candidate"))

	Label("next")
	ADDQ(Imm(line), distances)
	ADDQ(Imm(line), slots)
	SUBQ(Imm(16), count)
	JMP(LabelRef("keys"))
	Label("done")
	return lowest
}

// The offsets of the fields of Go's type hop. Each field has 8 bytes.
const (
	hopLinks = 8 * iota
	hopLinkBytes
	hopWidth
	hopWords
	hopLimit
	hopCodes
	hopRowSize
	hopLines
	hopQuery
	hopAdd
	hopKeys
	hopCapacity
	hopScores
	hopMet
	hopWaiting
	hopSize
	hopNext
	hopBound
	hopStop
	hopCount
	hopLowest
)

// hopFields is the register with the address of the hop.
type hopFields struct{ GPVirtual }

func (h hopFields) at(offset int) Mem { return Mem{Base: h.GPVirtual, Disp: offset} }

func (h hopFields) load(offset int) GPVirtual {
	r := GP64()
	MOVQ(h.at(offset), r)
	return r
}

// waiting returns the address of the slots that wait to be compared.
func (h hopFields) waiting() GPVirtual {
	slots := h.load(hopWaiting)
	SHLQ(Imm(2), slots)
	NEGQ(slots)
	ADDQ(h.at(hopMet), slots)
	return slots
}

// hop writes the kernel that runs one whole step of a walk.
func hop(d rows.Distance, l rows.Level) {
	name := d.Name + "Hop" + l.Name()
	TEXT(name, NOSPLIT, "func(h *byte)")
	Pragma("noescape")
	Doc(name+" runs one step of a walk. It visits the links of the nearest unexpanded key. Then it",
		"compares the waiting slots with the query by package quant's "+d.Name+", and inserts the near ones",
		"into the keys. See type hop.")
	h := hopFields{param("h")}
	expand(h)
	compareWaiting(h, d, l)
	size := h.load(hopSize)
	lowest := insertKeys(h.load(hopKeys), size, h.load(hopCapacity), h.load(hopBound), h.waiting(), h.load(hopScores),
		h.load(hopWaiting), h.load(hopLinks), h.load(hopLinkBytes))
	VZEROUPPER()
	h = hopFields{param("h")} // insertKeys needs all registers
	MOVQ(size, h.at(hopSize))
	MOVQ(lowest, h.at(hopLowest))
	RET()
}

// expand writes code that finds the nearest unexpanded key, eight keys at a time. If that key is
// within reach, the code marks it as expanded and visits its links.
func expand(h hopFields) {
	MOVQ(I32(-1), h.at(hopCount))
	keys, next := h.load(hopKeys), h.load(hopNext)
	one, expanded := GP64(), ZMM()
	MOVQ(U32(1), one)
	VPBROADCASTQ(one, expanded)
	Label("peek")
	open, mask := K(), GP64()
	VPTESTNMQ(Mem{Base: keys, Index: next, Scale: 8}, expanded, open)
	KMOVB(open, mask.As32())
	ORL(U32(1<<8), mask.As32())
	TZCNTL(mask.As32(), mask.As32())
	ADDQ(mask, next)
	CMPQ(next, h.at(hopSize))
	JGE(LabelRef("expanded"))
	CMPL(mask.As32(), Imm(8))
	JEQ(LabelRef("peek"))

	MOVQ(next, h.at(hopNext))
	links := GP64()
	MOVQ(Mem{Base: keys, Index: next, Scale: 8}, links)
	CMPQ(links, h.at(hopStop))
	JHI(LabelRef("expanded"))
	ORQ(links, one)
	MOVQ(one, Mem{Base: keys, Index: next, Scale: 8})
	SHRL(Imm(1), links.As32())
	IMULQ(h.at(hopLinkBytes), links)
	ADDQ(h.at(hopLinks), links)
	MOVQ(unvisited(links, h.load(hopWidth), h.load(hopWords), h.load(hopLimit), h.load(hopMet)), h.at(hopCount))
	Label("expanded")
}

// compareWaiting writes code that compares the codes of the waiting slots with the query, four at a
// time. Before each group it prefetches the codes of four slots that were just met. Prefetching all
// at once would stall the processor, which waits for only a dozen cache lines at a time.
func compareWaiting(h hopFields, d rows.Distance, l rows.Level) {
	adds := XMM()
	VPBROADCASTD(h.at(hopAdd), adds)
	l.Begin()
	size, query, i := h.load(hopRowSize), h.load(hopQuery), GP64()
	// four returns the addresses of the codes of four slots, from index i on. It repeats the last of
	// the n slots if fewer remain.
	four := func(slots, n GPVirtual) (addresses []Register) {
		DECQ(n)
		for k := range 4 {
			row := GP64()
			LEAQ(Mem{Base: i, Disp: k}, row)
			if k > 0 {
				CMPQ(row, n)
				CMOVQGT(n, row)
			}
			MOVL(Mem{Base: slots, Index: row, Scale: 4}, row.As32())
			IMULQ(size, row)
			ADDQ(h.at(hopCodes), row)
			addresses = append(addresses, row)
		}
		return addresses
	}
	XORL(i.As32(), i.As32())
	Label("four")
	CMPQ(i, h.at(hopCount))
	JGE(LabelRef("prefetched"))
	ahead := four(h.load(hopMet), h.load(hopCount))
	offset, lines := GP64(), h.load(hopLines)
	XORL(offset.As32(), offset.As32())
	Label("prefetch")
	for _, row := range ahead {
		PREFETCHT0(Mem{Base: row, Index: offset, Scale: 1})
	}
	ADDQ(Imm(line), offset)
	DECQ(lines)
	JNZ(LabelRef("prefetch"))
	CMPQ(i, h.at(hopWaiting))
	JGE(LabelRef("compared"))
	Label("prefetched")
	CMPQ(i, h.at(hopWaiting))
	JGE(LabelRef("scored"))
	sums := rows.Compare(d, l, four(h.waiting(), h.load(hopWaiting)), size, query, adds, "block")
	VMOVDQU(sums, Mem{Base: h.load(hopScores), Index: i, Scale: 4})
	Label("compared")
	ADDQ(Imm(4), i)
	JMP(LabelRef("four"))
	Label("scored")
}
