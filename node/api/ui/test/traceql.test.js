/** Tests of building and editing TraceQL text. */

import assert from 'node:assert/strict';
import test from 'node:test';

import {
  aroundNextCondition,
  asSubstring,
  attribute,
  conditions,
  durationsOf,
  equals,
  idAsValue,
  idIn,
  labelIs,
  literal,
  placeAt,
  queryOf,
  scalarOf,
  slowestFirst,
  soughtText,
  splitSymptom,
  tokens,
  unquoted,
  withFilter,
  withoutFilter,
  withoutHints,
} from '../page/core/traceql.js';

const ID = '4bf92f3577b34da6a3ce929d0e0e4736';
const SPAN = '00f067aa0ba902b7';

test('a trace id is found in pasted text', () => {
  for (const [text, expected] of /** @type {const} */ ([
    [ID, { trace: ID }],
    [` "${ID.toUpperCase()}" `, { trace: ID }],
    ['4bf92f35-77b3-4da6-a3ce-929d0e0e4736', { trace: ID, uuid: '' }],
    [`00-${ID}-${SPAN}-01`, { trace: ID, span: SPAN }],
    [`traceparent: 00-${ID}-${SPAN}-01`, { trace: ID, span: SPAN }],
    [`https://example.com/x/?trace=${ID}&span=${SPAN}`, { trace: ID, span: SPAN }],
    [`http://localhost:16686/trace/${ID}`, { trace: ID }],
    [`https://example.com/explore?left=%7B%22query%22:%22${ID}%22%7D`, { trace: ID }],
    ['1f', { trace: '1f' }],
    ['7', { trace: '7' }],
    ['cafe', undefined],
    ['checkout', undefined],
    ['{ duration > 1s }', undefined],
    [`${ID}0`, undefined],
    ['', undefined],
  ])) {
    assert.deepEqual(idIn(text), expected, text);
  }
});

test('TraceQL is kept, and other text is searched in all values', () => {
  assert.equal(queryOf(' '), '{ }');
  for (const query of [
    '{ status = error }',
    '({ } >> { }) | count() > 1',
    '2 * ({ } | rate())',
    'by(name) | { }',
    '{ "a" = .b }',
    '{ unfinished',
  ]) {
    assert.equal(queryOf(query), query);
  }
  assert.equal(queryOf('ORD-1'), String.raw`{ .* =~ ".*(\\b|%2[02CFcf]|%3[ADad]|%0[Aa]|\\\\[nt])ORD-1\\b.*" }`);
  assert.equal(soughtText(queryOf('\\b C:\\b')), '\\b c:\\b');
  assert.equal(asSubstring(queryOf('GET /a.b')), '{ .* =~ ".*GET /a\\\\.b.*" }');
  assert.equal(queryOf('*=ORD-1'), '{ .* = "ORD-1" }');
  for (const text of ['ORD-4711', 'GET /users/{id}', 'https://a.test/?b=c', 'YQ==', '{"order": 1}', '<b>', 'C:\\a "b"', 'a.*']) {
    assert.equal(soughtText(queryOf(text)), text.toLowerCase(), text);
  }
  assert.equal(soughtText(queryOf('"a=b"')), 'a=b');
  assert.equal(soughtText(idAsValue('ab12')), 'ab12');
  assert.deepEqual(['{ span.* = "A" }', '{ .* =~ "a|b" }', '{ span."*" = "a" }'].map(soughtText), ['a', '', undefined]);
});

test('link operators are tokens, and are completed between filters', () => {
  assert.deepEqual(
    tokens('{}->>{}&<<-{}').map(({ text }) => text),
    ['{', '}', '->>', '{', '}', '&<<-', '{', '}'],
  );
  assert.deepEqual([placeAt('{ } &<', 6).kind, placeAt('{ } &<', 6).from, placeAt('{ .a <', 6).kind], ['operator', 4, 'value']);
});

test('a string literal escapes quotes, backslashes and line breaks', () => {
  assert.equal(literal('a "b" \\ \n'), '"a \\"b\\" \\\\ \\n"');
});

test('a filter is added to the first braces, once', () => {
  for (const [query, expected] of /** @type {const} */ ([
    ['{ }', '{ status = error }'],
    ['', '{ status = error }'],
    ['{ a = "}" }', '{ a = "}" && status = error }'],
    ['{ a = 1 && status = error }', '{ a = 1 && status = error }'],
    ['{ a = 1 || b = 2 }', '{ (a = 1 || b = 2) && status = error }'],
    ['{ a = 1 } >> { b = 2 } | rate()', '{ a = 1 && status = error } >> { b = 2 } | rate()'],
  ])) {
    assert.equal(withFilter(query, 'status = error'), expected);
  }
  assert.equal(withoutFilter('{ a = 1 && status = error }', 'status = error'), '{ a = 1 }');
  assert.equal(withoutFilter('{ status = error }', 'status = error'), '{ }');
});

test('pairs without braces become a filter', () => {
  for (const [typed, expected] of [
    ['service=checkout', '{ resource.service.name = "checkout" }'],
    ['status=error duration>1.5s and http.route=/cart', '{ status = error && duration > 1.5s && .http.route = "/cart" }'],
    ['operation="GET /{id} a=b" || span.code != 200', '{ name = "GET /{id} a=b" || span.code != 200 }'],
    ['service.version=3.19.0', '{ .service.version = "3.19.0" }'],
  ]) {
    assert.equal(queryOf(typed), expected);
  }
});

test('a pair finds exactly the value that was typed', () => {
  for (const [typed, expected] of [
    ['url.full=http://shop.example/cart?a=1&b=2', '.url.full = "http://shop.example/cart?a=1&b=2"'],
    ['(code=main() || a=b|c)&&d=1', '(.code = "main()" || .a = "b|c")&&.d = 1'],
    ['version=1.10 zip!=007 count=0', '.version = "1.10" && .zip != "007" && .count = 0'],
    ['ratio>1.10 llm:cost=0.50', '.ratio > 1.10 && llm:cost = 0.50'],
    ['code=~503', '.code =~ "503"'],
    [`a='1' service:'b "c" error:d' status='error'`, String.raw`.a = "1" && resource.service.name = "b \"c\" error:d" && status = error`],
    [`a=it's b='c'd`, `.a = "it's" && .b = "'c'd"`],
  ]) {
    assert.equal(queryOf(typed), `{ ${expected} }`);
  }
});

test('hints are replaced, and the symptom is split from its population', () => {
  assert.equal(slowestFirst('{ .a = "with" } with (most_recent=true)'), '{ .a = "with" } with(slowest=true)');
  assert.deepEqual(splitSymptom('{ (kind = server || kind = consumer) && status = error && duration >= 1s }'), {
    population: '{ (kind = server || kind = consumer) }',
    symptom: 'status = error && duration >= 1s',
  });
  assert.deepEqual(splitSymptom('{ status = error } | count() > 2'), { population: '{ status = error } | count() > 2', symptom: '' });
});

test('the percentile of "slower than p95" is taken over the whole filter, also with ||', () => {
  const spans = '{ resource.service.name = "shop" && (kind = server || kind = consumer) }';
  assert.deepEqual(durationsOf(spans), { spans, field: 'duration' });
  assert.deepEqual(durationsOf('{ .a = 1 || .b = 2 }'), {
    spans: '({ .a = 1 || .b = 2 }) && { nestedSetParent < 0 } | { nestedSetParent < 0 }',
    field: 'trace:duration',
  });
});

test('conditions are the operands of the outermost &&', () => {
  assert.deepEqual(conditions(' a = "x && y" && (b = 1 && c = 2) '), ['a = "x && y"', '(b = 1 && c = 2)']);
  assert.deepEqual(conditions('a = 1 || b = 2'), ['a = 1 || b = 2']);
});

test('the completion context at the caret', () => {
  for (const [query, kind, typed, name, before] of /** @type {const} */ ([
    ['{ ¦', 'name', '', '', '{ }'],
    ['{ resource.ser¦', 'name', 'resource.ser', '', '{ }'],
    ['{ resource.ser¦vice }', 'name', 'resource.ser', '', '{ }'],
    ['{ a = 1 && .b¦', 'name', '.b', '', '{ a = 1 }'],
    ['{ name ¦', 'none', '', '', '{ }'],
    ['{ resource.service.name = ¦', 'value', '', 'resource.service.name', '{ }'],
    ['{ resource.service.name = "o¦', 'value', '"o', 'resource.service.name', '{ }'],
    ['{ resource.service.name = "o¦" }', 'value', '"o', 'resource.service.name', '{ }'],
    ['{ a = 1 && name =~ "x¦', 'value', '"x', 'name', '{ a = 1 }'],
    ['{ a = "x"¦', 'none', '', '', '{ }'],
    ['{ a = 1 } | r¦', 'none', 'r', '', '{ }'],
    ['check¦', 'none', 'check', '', '{ }'],
    ['¦', 'none', '', '', '{ }'],
  ])) {
    const caret = query.indexOf('¦');
    const place = placeAt(query.replace('¦', ''), caret);
    assert.deepEqual([place.kind, place.typed, place.name, place.before.replace(/ +/g, ' ')], [kind, typed, name, before], query);
  }
});

/** Checks a fixed pseudo-random sequence of texts made of significant tokens. @param {(text: string) => void} check */
function forAnyText(check) {
  const pieces = [
    '{',
    '}',
    '(',
    ')',
    ' ',
    '"',
    '\\',
    '`',
    '&&',
    '||',
    '|',
    '=',
    '=~',
    '>',
    '>>',
    'name',
    '.a',
    'span."x y"',
    '1s',
    'by',
    'rate()',
    ',',
    '/ ',
    '-',
    '%22',
    'é',
    '\u202e',
    '\n',
    'status = error',
  ];
  let seed = 7;
  const next = (/** @type {number} */ below) => {
    seed = (Math.imul(seed, 1103515245) + 12345) >>> 0;
    return (seed >>> 8) % below;
  };
  for (let turn = 0; turn < 5000; turn += 1) check(Array.from(Array(next(12)), () => pieces[next(pieces.length)]).join(''));
}

test('any text has tokens and a completion context, and adding a filter is idempotent', () => {
  forAnyText((text) => {
    assert.equal(
      tokens(text)
        .map((token) => token.text)
        .join('')
        .replace(/\s/g, ''),
      text.replace(/\s/g, ''),
    );
    for (let caret = 0; caret <= text.length; caret += 1) {
      const { from, to, typed } = placeAt(text, caret);
      assert.ok(from <= caret && caret <= to && to <= text.length && text.slice(from, caret) === typed, text);
    }
    // With an open bracket or quote, the end of a filter is undefined.
    if (!/[()"`\\]/.test(text)) {
      const filtered = withFilter(text, 'kind = server');
      assert.ok(filtered.includes('kind = server'), `${text} -> ${filtered}`);
      assert.equal(withFilter(filtered, 'kind = server'), filtered);
    }
    assert.equal(JSON.parse(literal(text)), text);
    idIn(text);
    queryOf(text);
  });
});

test('a number has a literal that the node reads as the same number', () => {
  const values = [{ intValue: '-9223372036854775808' }, { intValue: '9007199254740993' }, { doubleValue: 1e20 }, { doubleValue: 2 ** 62 }];
  assert.deepEqual(values.map(scalarOf).map(literal), ['minInt', '9007199254740993', '1e+20', '4.611686018427388e+18']);
  assert.equal(queryOf('order=99999999999999999999'), '{ .order = "99999999999999999999" }');
});

test('a key keeps its line breaks, for which it has no escape', () => {
  assert.equal(attribute('span', 'a\n\t"\\'), 'span."a\n\t\\"\\\\"');
});

test('a label without an exact literal gives a wider condition', () => {
  for (const [field, label, expected] of [
    ['.a', 'ab… [9,999 bytes; whole in its trace]', '(.a >= "ab" && .a < "ac")'],
    ['.a', '\u{10FFFF}'.repeat(2000), `.a >= "${'\u{10FFFF}'.repeat(500)}"`],
    ['.a', scalarOf({ doubleValue: 'NaN' }), '.a != nil'],
    ['.a', 'nil', '(.a = nil || .a = "nil")'],
    ['.a', undefined, '.a = nil'],
    ['.a', '[9007199254740993,"b",null]', String.raw`(.a = "[9007199254740993,\"b\",null]" || (.a = 9007199254740993 && .a = "b" && .a != nil))`],
    ['name', '[1]', 'name = "[1]"'],
    ['rootServiceName', 'unknown_service', '(rootServiceName = "unknown_service" || !(rootServiceName != ""))'],
    ['name', 'nil', 'name = "nil"'],
    ['llm:cost', 'nil', 'llm:cost = nil'],
  ]) {
    assert.equal(labelIs(field, label), expected);
  }
  assert.equal(equals('.a', 'nil'), '.a = "nil"');
});

test('edits leave strings, quoted keys and comments alone', () => {
  assert.deepEqual(aroundNextCondition('{ name = "/{id}" } | rate()'), ['{ name = "/{id}" && ', ' } | rate()']);
  assert.equal(withoutFilter('{ .a = "{  }" && .b }', '.b'), '{ .a = "{  }" }');
  assert.equal(withFilter('{ span.a`b /* " } */ && .c // {\n} // }', '.d || .e'), '{ span.a`b && .c && (.d || .e) } // }');
  assert.equal(withoutHints('{ span."a"with } // with'), '{ span."a"with }');
  assert.equal(queryOf('a=1 && span."b=c" = 2'), '{ .a = 1 && span."b=c" = 2 }');
  const boundary = String.raw`.b = "\\b.*"`;
  assert.equal(asSubstring(withFilter(queryOf('a'), boundary)), `{ .* =~ ".*a.*" && ${boundary} }`);
  assert.equal(soughtText(queryOf('a\tb')), 'a\tb');
  assert.equal(unquoted('`a\\n`'), 'a\\n');
});

test('a proposal replaces the whole string or key at the caret', () => {
  for (const [query, kind, replaced, name] of [
    ['{ name = "GET /u¦sers/{id}" && .a }', 'value', '"GET /users/{id}"', 'name'],
    ['{ name = "a¦ && .b = "c" }', 'value', '"a', 'name'],
    ['{ name = "a\\"¦ }', 'value', '"a\\"', 'name'],
    ['{ name = "} >¦" }', 'value', '"} >"', 'name'],
    ['{ span."a¦ b" = 1 }', 'name', 'span."a b"', ''],
    ['{ span."a b" = ¦ }', 'value', '', 'span."a b"'],
  ]) {
    const text = query.replace('¦', '');
    const place = placeAt(text, query.indexOf('¦'));
    assert.deepEqual([place.kind, text.slice(place.from, place.to), place.name], [kind, replaced, name], query);
  }
});
