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
	fetch()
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
	n := unvisited("visit", param("links"), param("width"), param("words"), param("limit"), met, true)
	prefetchRows("prefetch", met, n, param("rows"), param("rowSize"), param("lines"))
	Store(n, ReturnIndex(0))
	RET()
}

// unvisited writes code that copies the unvisited links below limit to met, and returns the
// register with their number. If mark is set, the code also marks these links as visited. It
// overwrites links and width. Whether a link was visited is unpredictable, so the code adds 0 or 1
// to the number instead of branching. label must be unique in the function.
func unvisited(label string, links, width, words, limit, met GPVirtual, mark bool) GPVirtual {
	n := GP64()
	XORL(n.As32(), n.As32())
	Label(label)
	slot, word, bits := GP64(), GP64(), GP64()
	MOVL(Mem{Base: links}, slot.As32())
	ADDQ(Imm(4), links)
	CMPL(slot.As32(), limit.As32())
	JAE(LabelRef(label + "Beyond"))
	MOVL(slot.As32(), word.As32())
	SHRL(Imm(6), word.As32())
	MOVQ(Mem{Base: words, Index: word, Scale: 8}, bits)
	MOVL(slot.As32(), Mem{Base: met, Index: n, Scale: 4})
	if mark {
		BTSQ(slot, bits)
		MOVQ(bits, Mem{Base: words, Index: word, Scale: 8})
	} else {
		BTQ(slot, bits)
	}
	CMC()
	ADCQ(Imm(0), n)
	Label(label + "Next")
	DECQ(width)
	JNZ(LabelRef(label))
	JMP(LabelRef(label + "Done"))
	Label(label + "Beyond")
	CMPL(slot.As32(), I32(-1)) // the end of the row
	JNE(LabelRef(label + "Next"))
	Label(label + "Done")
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
	prefetchRows("prefetch", met, n, param("rows"), param("rowSize"), param("lines"))
	Store(n, ReturnIndex(0))
	RET()
}

// prefetchRows prefetches the first cache lines of the codes of n slots. label must be unique in
// the function.
func prefetchRows(label string, met, n, codes, size, lines GPVirtual) {
	i, row, left := GP64(), GP64(), GP64()
	XORL(i.As32(), i.As32())
	JMP(LabelRef(label + "More"))
	Label(label)
	MOVL(Mem{Base: met, Index: i, Scale: 4}, row.As32())
	IMULQ(size, row)
	ADDQ(codes, row)
	MOVQ(lines, left)
	Label(label + "Line")
	PREFETCHT0(Mem{Base: row})
	ADDQ(Imm(line), row)
	DECQ(left)
	JNZ(LabelRef(label + "Line"))
	INCQ(i)
	Label(label + "More")
	CMPQ(i, n)
	JLT(LabelRef(label))
}

// fetch writes the kernel that prefetches the codes that the next node will need.
func fetch() {
	TEXT("fetchAMD64", NOSPLIT, "func(links *uint32, width int, words *uint64, limit uint64, met *uint32, rows *byte, rowSize int, lines int)")
	Pragma("noescape")
	Doc("fetchAMD64 prefetches the codes that visitAMD64 would prefetch, but marks nothing as visited. It",
		"overwrites met, which must have room for width links.")
	met := param("met")
	n := unvisited("peek", param("links"), param("width"), param("words"), param("limit"), met, false)
	prefetchRows("fetch", met, n, param("rows"), param("rowSize"), param("lines"))
	RET()
}

// admit writes the kernel that inserts keys into a pool.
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
	hopSlots
	hopSize
	hopBound
	hopNode
	hopNext
	hopCount
	hopLowest
)

// hop writes the kernel that runs one whole step of a walk.
func hop(d rows.Distance, l rows.Level) {
	name := d.Name + "Hop" + l.Name()
	TEXT(name, NOSPLIT, "func(h *byte)")
	Pragma("noescape")
	Doc(name+" runs one step of a walk: it visits a node's links, compares the new ones with the",
		"query by package quant's "+d.Name+", and inserts the near ones into the keys. See type hop.")
	field := func(offset int) GPVirtual {
		h := param("h")
		r := GP64()
		MOVQ(Mem{Base: h, Disp: offset}, r)
		return r
	}
	rowOf := func(node GPVirtual) GPVirtual {
		IMULQ(field(hopLinkBytes), node)
		ADDQ(field(hopLinks), node)
		return node
	}

	slots := field(hopSlots)
	n := unvisited("visit", rowOf(field(hopNode)), field(hopWidth), field(hopWords), field(hopLimit), slots, true)
	h := param("h")
	MOVQ(n, Mem{Base: h, Disp: hopCount})
	lowest := GP64()
	MOVQ(I32(1<<31-1), lowest)
	MOVQ(lowest, Mem{Base: h, Disp: hopLowest})
	TESTQ(n, n)
	JZ(LabelRef("none"))
	prefetchRows("prefetch", slots, n, field(hopCodes), field(hopRowSize), field(hopLines))

	next := field(hopNext)
	CMPL(next.As32(), I32(-1))
	JEQ(LabelRef("fetched"))
	ahead := field(hopScores) // used as temporary memory until there are scores
	n = unvisited("peek", rowOf(next), field(hopWidth), field(hopWords), field(hopLimit), ahead, false)
	prefetchRows("fetch", ahead, n, field(hopCodes), field(hopRowSize), field(hopLines))
	Label("fetched")

	scoreSlots(d, l, field(hopCount), field(hopSlots), field(hopScores), field(hopCodes), field(hopRowSize),
		field(hopQuery), field(hopAdd))

	size := field(hopSize)
	low := insertKeys(field(hopKeys), size, field(hopCapacity), field(hopBound), field(hopSlots), field(hopScores), field(hopCount),
		field(hopLinks), field(hopLinkBytes))
	VZEROUPPER()
	h = param("h")
	MOVQ(size, Mem{Base: h, Disp: hopSize})
	MOVQ(low, Mem{Base: h, Disp: hopLowest})
	Label("none")
	RET()
}

// scoreSlots compares the codes of n slots with the query, four at a time. There must be at least
// one slot. It repeats the last slot to fill the last group of four, so slots and scores need room
// for three more elements. It overwrites n, slots and scores.
func scoreSlots(d rows.Distance, l rows.Level, n, slots, scores, codes, size, query, add GPVirtual) {
	last := GP64()
	MOVL(Mem{Base: slots, Index: n, Scale: 4, Disp: -4}, last.As32())
	for i := range 3 {
		MOVL(last.As32(), Mem{Base: slots, Index: n, Scale: 4, Disp: 4 * i})
	}
	adds := XMM()
	VMOVD(add.As32(), adds)
	VPBROADCASTD(adds, adds)
	Label("four")
	addresses := make([]Register, 4)
	for i := range addresses {
		row := GP64()
		MOVL(Mem{Base: slots, Disp: 4 * i}, row.As32())
		IMULQ(size, row)
		ADDQ(codes, row)
		addresses[i] = row
	}
	sums := rows.Compare(d, l, addresses, size, query, adds, "block")
	VMOVDQU(sums, Mem{Base: scores})
	ADDQ(Imm(16), slots)
	ADDQ(Imm(16), scores)
	SUBQ(Imm(4), n)
	JG(LabelRef("four"))
}
