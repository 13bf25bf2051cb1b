package relevance

// A model sees a text in a script that it was not trained on as a row of unknown tokens, or of
// single letters. All such texts look alike to it, so their meaning is noise that drowns the words.
// A search measures this: the model reads a script if it keeps unrelated texts in it apart.

const (
	// UnknownScriptDiscount is Scale.Discount for a question in a script that the model cannot read.
	// The rest still breaks ties, and finds the names in Latin letters that the question may have.
	UnknownScriptDiscount = 0.75
	// unrelatedMeaningMax is the mean meaning of ScriptTexts up to which a model reads their script.
	// Three English models had from 0.38 to 1, and a multilingual one up to 0.08 in its languages.
	unrelatedMeaningMax = 0.3
)

// ScriptTexts has three unrelated sentences for each script, by the names of text.Script: "The
// train is late", "I like tea" and "The dog sleeps". Models know hardly any other script. Callers
// must not change the map.
var ScriptTexts = map[string][]string{
	"Arabic":     {"القطار متأخر", "أنا أحب الشاي", "الكلب نائم"},
	"Armenian":   {"Գնացքը ուշանում է", "Ես սիրում եմ թեյ", "Շունը քնած է"},
	"Bengali":    {"ট্রেন দেরিতে আসছে", "আমি চা পছন্দ করি", "কুকুরটি ঘুমাচ্ছে"},
	"Cyrillic":   {"Поезд опаздывает", "Я люблю чай", "Собака спит"},
	"Devanagari": {"ट्रेन देर से आ रही है", "मुझे चाय पसंद है", "कुत्ता सो रहा है"},
	"Ethiopic":   {"ባቡሩ ዘግይቷል", "ሻይ እወዳለሁ", "ውሻው ተኝቷል"},
	"Georgian":   {"მატარებელი აგვიანებს", "მე მიყვარს ჩაი", "ძაღლს სძინავს"},
	"Greek":      {"Το τρένο έχει καθυστέρηση", "Μου αρέσει το τσάι", "Ο σκύλος κοιμάται"},
	"Gujarati":   {"ટ્રેન મોડી છે", "મને ચા ગમે છે", "કૂતરો સૂઈ રહ્યો છે"},
	"Gurmukhi":   {"ਰੇਲਗੱਡੀ ਲੇਟ ਹੈ", "ਮੈਨੂੰ ਚਾਹ ਪਸੰਦ ਹੈ", "ਕੁੱਤਾ ਸੌਂ ਰਿਹਾ ਹੈ"},
	"Han":        {"火车晚点了", "我喜欢喝茶", "狗在睡觉"},
	"Hangul":     {"기차가 연착합니다", "저는 녹차를 좋아해요", "개가 자고 있다"},
	"Hebrew":     {"הרכבת מאחרת", "אני אוהב תה", "הכלב ישן"},
	"Kannada":    {"ರೈಲು ತಡವಾಗಿದೆ", "ನನಗೆ ಚಹಾ ಇಷ್ಟ", "ನಾಯಿ ಮಲಗಿದೆ"},
	"Khmer":      {"រថភ្លើងមកយឺត", "ខ្ញុំចូលចិត្តតែ", "ឆ្កែកំពុងដេក"},
	"Lao":        {"ລົດໄຟມາຊ້າ", "ຂ້ອຍມັກນ້ຳຊາ", "ໝາກຳລັງນອນ"},
	"Malayalam":  {"ട്രെയിൻ വൈകി", "എനിക്ക് ചായ ഇഷ്ടമാണ്", "നായ ഉറങ്ങുന്നു"},
	"Myanmar":    {"ရထားနောက်ကျနေတယ်", "လက်ဖက်ရည်ကြိုက်တယ်", "ခွေးအိပ်နေတယ်"},
	"Oriya":      {"ଟ୍ରେନ୍ ବିଳମ୍ବ ଅଛି", "ମୋତେ ଚା ଭଲ ଲାଗେ", "କୁକୁର ଶୋଇଛି"},
	"Sinhala":    {"දුම්රිය ප්\u200dරමාදයි", "මම තේ වලට කැමතියි", "බල්ලා නිදාගෙන"},
	"Tamil":      {"ரயில் தாமதமாக வருகிறது", "எனக்கு தேநீர் பிடிக்கும்", "நாய் தூங்குகிறது"},
	"Telugu":     {"రైలు ఆలస్యమైంది", "నాకు టీ ఇష్టం", "కుక్క నిద్రపోతోంది"},
	"Thai":       {"รถไฟมาสาย", "ฉันชอบดื่มชา", "สุนัขกำลังนอนหลับ"},
}

// Reads reports whether the model of a scale reads a script. It gets the vectors of the script's
// ScriptTexts, like NewScale.
func (s Scale) Reads(asked, stored [][]float32, distance func(a, b []float32) float32) bool {
	script := measured(asked, stored, distance, s.Squared)
	return s.Unrelated-script.Unrelated <= unrelatedMeaningMax*(s.Unrelated-s.Same)
}
