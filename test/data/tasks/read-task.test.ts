import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { gzipSync } from 'node:zlib';
import { afterAll, describe, expect, it } from 'vitest';
import { encodeTask } from '../../../src/data/tasks/encode-task.ts';
import { pythonRegExp } from '../../../src/data/tasks/python-text.ts';
import { readTask, type TaskOptions } from '../../../src/data/tasks/read-task.ts';
import type { ChoiceTask, GenerationTask, Task } from '../../../src/data/tasks/task.ts';
import { loadFolderTokenizer } from '../../../src/ml/models/tokenizer-files.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-tasks-'));
afterAll(() => rmSync(folder, { recursive: true }));

function read(name: string, text: string | Buffer, options?: TaskOptions): Task {
  writeFileSync(path.join(folder, name), text);
  return readTask(path.join(folder, name), options);
}
const lines = (...records: readonly object[]): string => records.map((each) => `${JSON.stringify(each)}\n`).join('');
const promptOf = (turns: GenerationTask['items'][number]['prompt']): string =>
  turns.map(({ content, delimiter }) => content + delimiter).join('');

describe('a plain file', () => {
  const question = 'Which?';
  const choices = ['x', 'y'];
  it.each([
    ['an index', 'a.jsonl', lines({ question, choices, answer: 1 })],
    ['an index from 1', 'a.jsonl', lines({ question, option1: 'x', option2: 'y', answer: '2' })],
    ['a letter', 'a.jsonl', lines({ question, options: choices, label: 'b' })],
    ['the text', 'a.json', JSON.stringify([{ question, choices, answer: 'y' }], null, 2)],
    ["ARC's labels", 'a.jsonl', lines({ question, choices: { text: choices, label: ['7', '0'] }, answerKey: '0' })],
    ['keys', 'a.jsonl', lines({ question, options: { A: 'x', B: 'y' }, answer: 'B' })],
    ['columns', 'a.csv', '\ufeffQuestion;A;B;C;Answer\r\nWhich?;x;y;;B\r\n'],
    ['columns above cleared rows', 'a.csv', 'Question,A,B,Answer\r\nWhich?,x,y,B\r\n,,,\r\n'],
    ['padded columns', 'a.csv', 'question, A, B, answer\nWhich? , x , y, B\n   \n'],
    ['columns in parentheses', 'a.csv', 'question,(A),(B),answer\nWhich?,x,y,B\n'],
    ['a decimal index', 'a.csv', 'question,A,B,answer\nWhich?,x,y,1.0\n'],
    ['a label beside answers', 'a.jsonl', lines({ question, answers: choices, label: 1 })],
    ['an index, compressed', 'a.jsonl.gz', gzipSync(lines({ question, choices, answer: 1 }))],
    ['a list in a cell', 'a.tsv', "question\tchoices\tanswer\nWhich?\t['x', 'y']\t1\n"],
  ])('names the correct choice by %s', (_, name, text) => {
    const [item] = (read(name, text) as ChoiceTask).items;
    expect(item!.gold).toEqual([1]);
    expect(item!.choices.map(({ prompt, continuation }) => promptOf(prompt) + continuation)).toEqual([
      'Question: Which?\nAnswer: x',
      'Question: Which?\nAnswer: y',
    ]);
  });

  it('adds no space after prompts that end in one', () => {
    const [item] = (read('a.jsonl', lines({ prompt: 'A: ', choices, answer: 0 })) as ChoiceTask).items;
    expect(item!.choices.map(({ continuation }) => continuation)).toEqual(choices);
  });

  it('says how it was read', () => {
    const task = read('a.jsonl', lines({ id: 4, question, choices: [1, 0], answer: 1 })) as ChoiceTask;
    expect(task.items[0]!.gold).toEqual([1]);
    expect(task.notices[0]).toMatch(/answer is an index from 0; not used: id\.$/);
  });

  it.each([
    [choices, [1, 1], ['an index from 1']],
    [[1, 2, 0], [0, 2], ['the text of a choice']],
    [choices, [0, 1], []],
  ])('with the choices %j and the answers %j, warns that they could be %j', (given, answers, others) => {
    const task = read('a.jsonl', lines(...answers.map((answer) => ({ question, choices: given, answer }))));
    expect(task.notices.slice(1)).toEqual(others.map((other) => expect.stringContaining(`could also be ${other},`)));
  });

  it('names the items whose result no model can change', () => {
    const items = [['x', 'y'], ['x', 'x'], ['x']].map((each) => ({ question, choices: each, answer: each.length - 1 }));
    expect(read('a.jsonl', lines(...items)).notices.slice(1)).toEqual([
      expect.stringMatching(/^1 of 3 items have one choice.*a\.jsonl:3\.$/),
      expect.stringMatching(/^1 of 3 items repeat the correct choice.*a\.jsonl:2\.$/),
    ]);
  });

  it('is a generation task without choices, and no item is its own example', () => {
    const text = '{"prompt": "1+1=", "completion": 2.0}\n{"prompt": "2+2=", "completion": " four"}\n';
    const task = read('a.jsonl', text, { fewshot: 1 }) as GenerationTask;
    expect(task.items.map(({ prompt, targets }) => [promptOf(prompt), targets])).toEqual([
      ['2+2= four\n\n1+1=', ['2.0']],
      ['1+1= 2.0\n\n2+2=', ['four']],
    ]);
    expect([task.until, task.filters[0]!.apply(' four ')]).toEqual([['\n'], 'four']);
  });

  const good = { question, choices, answer: 0 };
  it.each([
    ['a.jsonl', `${lines(good)}\n{"question": oops}\n`, /a\.jsonl:3: the record is not a valid JSON object/],
    ['a.jsonl', lines(good, good, { ...good, answer: 5 }), /a\.jsonl:3: answer "5" names none of the 2 choices/],
    ['a.jsonl', lines(good, { choices, answer: 0 }), /a\.jsonl:2: question is missing/],
    ['a.jsonl', lines(good, { question, answer: 0 }), /a\.jsonl:2: choices is missing/],
    ['a.jsonl.gz', lines(good), /a\.jsonl\.gz: the task file cannot be read \(incorrect header check\)/],
    ['a.jsonl', lines({ foo: 1 }), /a\.jsonl:1: no field holds the prompt; the fields are foo/],
    ['a.jsonl', '\n', /a\.jsonl: the file has no records/],
    ['a.csv', 'prompt,answer\n"a\nb",c\n"d\ne",\n', /a\.csv:4: answer is empty/],
    ['a.csv', 'prompt,answer\na,b\nc,d,e\n', /a\.csv:3: the row has 3 cells, but the header has 2/],
    ['a.txt', 'Hello', /a\.txt: the format is not recognized/],
  ])('reports a fault with its line: %s %j', (name, text, message) => {
    expect(() => read(name, text)).toThrow(message);
  });
});

describe('a YAML task', () => {
  writeFileSync(path.join(folder, 'data.jsonl'), lines({ q: 'one', a: 0 }, { q: 'two', a: 2 }));
  const BASE = `dataset_path: json
dataset_kwargs: { data_files: { test: data.jsonl } }
test_split: test
doc_to_text: q
doc_to_target: a
`;
  writeFileSync(path.join(folder, 'base.yaml'), BASE);
  const extended = (more: string): Task => read('task.yaml', `include: base.yaml\n${more}\n`);

  it.each([
    ['process_docs: !function utils.clean', /task\.yaml:2: process_docs uses !function/],
    ['doc_to_text: !function utils.text', /task\.yaml:2: doc_to_text uses !function/],
    ['use_prompt: promptsource:x', /task\.yaml:2: use_prompt is not supported/],
    ['dataset_path: allenai/ai2_arc', /task\.yaml:2: dataset_path: only local JSON Lines/],
    ['output_type: loglikelihood_rolling', /task\.yaml:2: output_type: "loglikelihood_rolling" is not supported/],
    ['metric_list:\n  - metric: bleu', /task\.yaml:3: metric_list\.0\.metric: "bleu" is not supported/],
    ['metric_list:\n  - metric: acc', /task\.yaml:3: acc is not supported with generate_until/],
    ['generation_kwargs:\n  until: x\n  num_beams: 4', /task\.yaml:4: generation_kwargs\.num_beams is not supported/],
    ['generation_kwargs: { temperature: 0.7 }', /task\.yaml:2: generation_kwargs\.temperature: sampling is not/],
    ['filter_list: [{ name: n, filter: [{ function: majority_vote }] }]', /:2: .*"majority_vote" is not supported/],
    ['filter_list: [{ name: n, filter: [{ function: regex, regex_pattern: "(" }] }]', /:2: the pattern \( cannot/],
    ['doc_to_text: "{{q"', /task\.yaml:2: doc_to_text is not a valid template/],
    ['doc_to_text: "{{question}}"', /data\.jsonl:1: doc_to_text \(.*task\.yaml:2\) .* question is undefined.* q, a\./],
    ['output_type: multiple_choice\ndoc_to_choice: [x, y]', /data\.jsonl:2: the answer 2 is neither/],
    ['test_split: dev', /base\.yaml:2: data_files has no file for the split dev/],
    ['dataset_kwargs: { data_files: { test: gone.jsonl } }', /task\.yaml:2: .*gone\.jsonl does not exist/],
    ['num_fewshot: 2\nfewshot_split: test', /data\.jsonl:1: 2 few-shot examples are needed, but there are only 1/],
    ['include: task.yaml', /more than 16 files are included/],
    ['a: [', /task\.yaml:3: /],
  ])('refuses %j', (more, message) => {
    expect(() => extended(more)).toThrow(message);
  });

  it('warns about a misspelled field, and about items among their own examples', () => {
    expect(extended('doc_to_text: qq\nnum_fewshot: 1').notices).toEqual([
      expect.stringMatching(/task\.yaml:2: the data have no field qq/),
      expect.stringMatching(/can be among its own few-shot examples/),
    ]);
  });

  it('warns about a field in single braces', () => {
    expect(extended('doc_to_text: "Q: {q}"').notices).toEqual([
      expect.stringMatching(/:2: \{q\} is literal.*\{\{q\}\}/),
    ]);
    expect(extended('doc_to_text: "Q: {{q}} {x}"').notices).toEqual([]);
  });

  it("is checked against the model's context", () => {
    const { tokenizer } = loadFolderTokenizer(path.resolve(import.meta.dirname, '../../fixtures/tokenizers/smollm'));
    expect(() => encodeTask(extended(''), tokenizer, 128)).toThrow(/generating 256 tokens leaves no room/);
    const long = extended('doc_to_text: "a long question, {{q}}"\ngeneration_kwargs: { max_gen_toks: 6 }');
    expect(encodeTask(long, tokenizer, 8).notices).toEqual([expect.stringMatching(/2 of 2 items exceed/)]);
  });
});

// Expected values are those of `re.findall` in Python 3.11.
it.each([
  ['\\w+', 'naïve café_1', ['naïve', 'café_1']],
  ['\\bé\\w', 'éa béb', ['éa']],
  ['\\d+\\.$', '1. ٣.\n', ['٣.']],
  ['(?m)^a.$', 'ab\na\r\nac d', ['ab', 'a\r']],
  ['(?P<x>[]\\-\\#])(?P=x)', ']] -- #-', [']', '-']],
  ['\\\\boxed{\\d{,2}}\\Z', '\\boxed{12}', ['\\boxed{12}']],
])('matches the Python pattern %s', (pattern, text, expected) => {
  expect([...text.matchAll(pythonRegExp(pattern))].map((match) => match.at(-1))).toEqual(expected);
});
