package text

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// dify has the parameters with which the application Dify indexes its documents.
const dify = `{"tokenizer":"multilingual","min_token_len":2,"max_token_len":20}`

func matches(q Query, tokens []string) bool {
	var scan Scan
	scan.Reset(NewMatcher(q))
	for _, token := range tokens {
		scan.Add(token)
	}
	return scan.Matched()
}

func TestQueriesWithoutSpaces(t *testing.T) {
	a := parse(t, dify)
	f := func(kind func(string) Query, query, text string, want bool) {
		t.Helper()
		if got := matches(kind(query), a.Tokens(nil, text)); got != want {
			t.Errorf("%q in %q: got %v, want %v", query, text, got, want)
		}
	}
	f(a.AllWords, "退款", "我们的退款政策是三十天内全额退款。", true)
	f(a.AllWords, "猫", "我的猫很可爱", true)
	f(a.AllWords, "京都", "北京是首都", false)
	f(a.AllWords, "京都", "北京，都市", false)
	f(a.AllWords, "东京都", "东京，京都", false)
	f(a.AllWords, "退款政策", "政策不允许退款", true)
	f(a.AllWords, "退款政策", "退款和政治", false)
	f(a.AllWords, "向量数据库", "数据库存储向量", true)
	f(a.AllWords, "向量数据库", "向量和数据", false)
	f(a.AllWords, "gpu配置", "Kubernetes集群和GPU的配置", true)
	f(a.AllWords, "東京", "東京タワー", true)
	f(a.AllWords, "ベース", "データベースの設定", true)
	f(a.AllWords, "パスワード変更", "パスワードを変更する", true)
	f(a.AllWords, "パスワード", "パスとスワンとワード", false)
	f(a.AllWords, "食べる", "食事を調べる", false)
	f(a.AllWords, "환불 정책", "정책에 따라 환불을 받습니다", true)
	f(a.AllWords, "gpu", "GPU를 사용합니다", true)
	f(a.AllWords, "비밀번호", "비밀 전화번호", false)
	f(a.AllWords, "รหัสผ่าน", "วิธีเปลี่ยนรหัสผ่านของคุณ", true)
	f(a.AllWords, "ข้าว", "ข่าววันนี้", false)
	f(a.AllWords, "ລົດໄຟ", "ລົດໄຟມາຊ້າ", true)
	f(a.AllWords, "ភ្លើង", "រថភ្លើងមកយឺត", true)
	f(a.AllWords, "ရထား", "ရထားနောက်ကျနေတယ်", true)

	f(a.AnyWord, "火星 退款", "全额退款", true)
	f(a.AnyWord, "数据库", "数据很多", false)
	f(a.AnyWord, "如何申请退款", "全额退款", true)
	f(a.AnyWord, "パスワードを忘れた", "新しいパスワード", true)
	f(a.AnyWord, "パスワードを忘れた", "パスを入れた", false)
	f(a.AnyWord, "รหัสผ่าน", "รหัสสินค้า", false)

	f(a.Phrase, "退款政策", "我们的退款政策是", true)
	f(a.Phrase, "退款政策", "政策不允许退款", false)
	f(a.Phrase, "退款 政策", "我们的退款政策是", true)
	f(a.Phrase, "환불 정책", "전액환불 정책은", true)
	f(a.Phrase, "환불 정책", "정책 환불", false)
	f(a.Phrase, "和GPU配", "方法和 gpu 配置", true)
}

// TestRunsAreSubstrings checks that a query for a run finds all texts that contain it. Unless the
// query may have several words, it finds no others.
func TestRunsAreSubstrings(t *testing.T) {
	a := parse(t, dify)
	rapid.Check(t, func(t *rapid.T) {
		letters := []rune(rapid.SampledFrom([]string{"東京", "東タの", "가나", "กา"}).Draw(t, "letters"))
		text := rapid.StringOfN(rapid.RuneFrom(append(letters, '。')), 20, 60, -1).Draw(t, "text")
		tokens := a.Tokens(nil, text)

		for range 20 {
			query := rapid.StringOfN(rapid.RuneFrom(letters), 1, 7, -1).Draw(t, "query")
			contains := strings.Contains(text, query)
			oneWord := len([]rune(query)) < 2*wordLettersMin || letters[0] != '東'

			if got := matches(a.Phrase(query), tokens); got != contains {
				t.Fatalf("the phrase %q in %q: got %v, want %v", query, text, got, contains)
			}
			for _, q := range []Query{a.AllWords(query), a.AnyWord(query)} {
				if got := matches(q, tokens); got != contains && (contains || oneWord) {
					t.Fatalf("%q in %q: got %v, want %v", q, text, got, contains)
				}
			}
		}
	})
}

// TestMatcher compares the matcher with a search for each sequence at each position.
func TestMatcher(t *testing.T) {
	token := rapid.SampledFrom([]string{"a", "b"})
	sequences := rapid.SliceOfN(rapid.SliceOfN(token, 1, 6), 1, 3)
	rapid.Check(t, func(t *rapid.T) {
		var q Query
		for _, drawn := range rapid.SliceOfN(sequences, 0, 3).Draw(t, "query") {
			var c Clause
			for _, s := range drawn {
				c = append(c, s)
			}
			q = append(q, c)
		}

		for range 20 {
			tokens := rapid.SliceOfN(token, 0, 16).Draw(t, "tokens")
			occurs := func(s Sequence) bool { return strings.Contains(strings.Join(tokens, ""), strings.Join(s, "")) }
			fails := func(c Clause) bool { return !slices.ContainsFunc(c, occurs) }

			want := len(q) > 0 && !slices.ContainsFunc(q, fails)
			if got := matches(q, tokens); got != want {
				t.Fatalf("%q in %q: got %v, want %v", q, tokens, got, want)
			}
		}
	})
}

// TestOlderVectorsAreFound checks that a query has the dimensions of vectors that have words
// instead of runs.
func TestOlderVectorsAreFound(t *testing.T) {
	params := DefaultBM25Params()
	params.Tokenizer = Multilingual
	m, err := NewBM25(params)
	if err != nil {
		t.Fatal(err)
	}

	indices, _ := m.Query("東京タワーの 한국어 ไทย")
	for _, token := range []string{"東", "京", "タワー", "の", "한국어", "ไ", "ท", "ย"} {
		if !slices.Contains(indices, dimension(token)) {
			t.Errorf("the query lacks the dimension of %q", token)
		}
	}
}

// BenchmarkMatch measures a filter that must read a text to see whether pairs follow each other.
func BenchmarkMatch(b *testing.B) {
	a := parse(b, dify)
	f := func(language, sentence, query string) {
		b.Run(language, func(b *testing.B) {
			text, m := strings.Repeat(sentence, 10), NewMatcher(a.AllWords(query))
			b.SetBytes(int64(len(text)))
			b.ReportAllocs()

			var scan Scan
			for b.Loop() {
				scan.Reset(m)
				a.EachToken(text, scan.Add)
			}
		})
	}
	f("chinese", "如何重置密码：点击登录页面的忘记密码链接。", "密码重")
	f("japanese", "パスワードを変更するには、Login の設定ページを開きます。", "スワップ")
	f("thai", "วิธีเปลี่ยนรหัสผ่านของคุณ ทำตามขั้นตอนนี้ ", "รหัสสินค้า")
}
