import { cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { bundleRun } from '../../../../src/api/client/run-bundle.ts';
import { recordLines } from '../../../../src/cli/common/record-text.ts';
import { readRunFile } from '../../../../src/coordinator/config/run-file.ts';
import { submittedJob } from '../../../../src/coordinator/config/submitted-run.ts';
import { savePreparation } from '../../../../src/coordinator/run/checkpoints/save-model.ts';
import { folderPreparation, prepareRun } from '../../../../src/coordinator/run/prepare/prepare-run.ts';
import { sharedJob } from '../../../../src/coordinator/run/prepare/shared-job.ts';
import { previewRecord } from '../../../../src/coordinator/run/views/record-preview.ts';
import { chatStopIds } from '../../../../src/data/chat/stop-tokens.ts';
import { saveWeights } from '../../../../src/ml/models/hugging-face.ts';
import { type LanguageConfig, parametersOf } from '../../../../src/ml/models/model.ts';
import { loadFolderTokenizer } from '../../../../src/ml/models/tokenizer-files.ts';
import { initializeParameters } from '../../../../src/ml/tensor/parameters.ts';

const TOKENIZERS = path.resolve(import.meta.dirname, '../../../fixtures/tokenizers');
const CHATML = `{% for m in messages %}<|im_start|>{{ m.role + '\\n' + m.content }}<|im_end|>{{ '\\n' }}{% endfor %}\
{% if add_generation_prompt %}<|im_start|>{{ 'assistant\\n' }}{% endif %}`;
const user = (content: string) => ({ role: 'user', content });
const answer = (content: string) => ({ role: 'assistant', content });
const chat = (i: number): object => ({ messages: [user(`Pump ${i}?`), answer('On.')] });

/** A base with GPT-2's tokenizer, which has neither a template nor ChatML's tokens. */
function project(record = chat): string {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-template-'));
  cpSync(path.join(TOKENIZERS, 'gpt2'), path.join(folder, 'base'), { recursive: true });
  cpSync(path.join(TOKENIZERS, 'smollm'), path.join(folder, 'instruct'), { recursive: true });
  const { vocabularySize } = loadFolderTokenizer(path.join(folder, 'base')).tokenizer;
  const model: LanguageConfig = {
    ...{ architecture: 'llama', vocabularySize: vocabularySize + 8, contextLength: 256, width: 8, layers: 1 },
    ...{ heads: 1, keyValueHeads: 1, hiddenWidth: 8, tied: true, ropeTheta: 10_000, normEpsilon: 1e-5 },
  };
  saveWeights(path.join(folder, 'base'), { model, parameters: initializeParameters(parametersOf(model), 1) });
  for (const name of ['chatml.jinja', 'instruct/chat_template.jinja']) writeFileSync(path.join(folder, name), CHATML);
  writeFileSync(
    path.join(folder, 'a.jsonl'),
    Array.from({ length: 40 }, (_, i) => JSON.stringify(record(i))).join('\n'),
  );
  return folder;
}

const runOf = (tokenizer: object, more: object = {}) =>
  JSON.stringify({ model: './base', data: 'a.jsonl', tokenizer, ...more });

function prepare(folder: string, tokenizer: object, more: object = {}) {
  writeFileSync(path.join(folder, 'run.yaml'), runOf(tokenizer, more));
  return prepareRun(readRunFile(path.join(folder, 'run.yaml')).job, folder);
}

describe('tokenizer.chatTemplate', () => {
  it.each([
    ['text', CHATML, {}],
    ['a file', 'chatml.jinja', {}],
    ['a folder', 'instruct', {}],
    ['text for a new model', CHATML, { model: { layers: 1, width: 16, heads: 2 }, context: 16, batch: 2 }],
  ])('as %s adds its tokens, stops at the end of a turn, and is stored', async (_, chatTemplate, more) => {
    const folder = project();
    const run = await prepare(folder, { chatTemplate }, more);
    expect(run.notices).toContain("The chat template's tokens are added to the tokenizer: <|im_start|> <|im_end|>.");
    expect(sharedJob(run.job).tokenizer).toEqual({});
    const stored = path.join(folder, 'stored');
    savePreparation(stored, run);
    const resumed = await prepareRun(run.job, folder, folderPreparation(stored));
    for (const each of [run, resumed]) {
      expect(chatStopIds(each.tokenizer!).map(each.tokenizer!.tokenOf)).toEqual(['<|endoftext|>', '<|im_end|>']);
      expect((await previewRecord(each))!.sequences[0]!.segments[1]).toEqual({
        role: 'trained',
        text: 'On.<|im_end|>',
      });
    }
    const { eos_token_id: stops } = JSON.parse(readFileSync(path.join(stored, 'generation_config.json'), 'utf8'));
    expect(stops).toContain(run.tokenizer!.idOf('<|im_end|>'));
  });

  it.each([
    [{}, /no chat_template.*tokenizer\.chatTemplate/],
    [{ chatTemplate: 'templates/missing.jinja' }, /missing\.jinja\) is not Jinja text, and no such file/],
    [{ chatTemplate: '{% for %}' }, /tokenizer\.chatTemplate is not valid Jinja/],
    [{ chatTemplate: 'a.jsonl' }, /does not contain a Jinja template/],
    [{ chatTemplate: 'base' }, /has no chat template/],
    [{ path: 'instruct' }, /does not fit the base model.*id \d+ is.*set tokenizer\.chatTemplate/],
  ])('refuses %o', async (tokenizer, message) => {
    await expect(prepare(project(), tokenizer)).rejects.toThrow(message);
  });

  it('warns if no token ends an answer', async () => {
    const chatTemplate = '{% for m in messages %}{{ m.role }}: {{ m.content }};{% endfor %}';
    expect((await prepare(project(), { chatTemplate })).notices.join()).toMatch(/does not learn to end its answers/);
  });

  it("is uploaded with a submitted run, which cannot name the server's other files", async () => {
    const [folder, outside] = [project(), project()];
    const root = path.join(folder, 'uploads');
    writeFileSync(path.join(folder, 'run.yaml'), runOf({ chatTemplate: 'chatml.jinja' }));
    const { text, files } = await bundleRun(path.join(folder, 'run.yaml'));
    for (const { name, file } of files) cpSync(file, path.join(root, name));
    const run = await prepareRun(await submittedJob({ file: text, name: 'r' }, [root]), '/');
    expect(run.tokenizer!.chatTemplate).toBe(CHATML);
    const submit = (chatTemplate: string) => submittedJob({ file: runOf({ chatTemplate }), name: 'r' }, [folder]);
    expect((await submit(CHATML)).tokenizer).toEqual({ chatTemplate: CHATML });
    expect((await submit('sun/chat')).tokenizer).toEqual({ chatTemplate: 'hf://sun/chat' });
    for (const named of [outside, path.join(outside, 'chatml.jinja'), path.relative(folder, outside)])
      await expect(submit(named)).rejects.toThrow(/matches nothing inside/);
  });
});

it("tokenizer.path may add a template to the base's vocabulary", async () => {
  const folder = project();
  const own = path.join(folder, 'own');
  mkdirSync(own);
  for (const name of readdirSync(path.join(TOKENIZERS, 'gpt2')))
    cpSync(path.join(folder, 'base', name), path.join(own, name));
  const template = '{% for m in messages %}{{ m.content }}<|endoftext|>{% endfor %}';
  writeFileSync(path.join(own, 'chat_template.jinja'), template);
  expect((await prepare(folder, { path: 'own' })).tokenizer!.chatTemplate).toBe(template);
});

describe("the dry run's record", () => {
  const shown = async (record: (i: number) => object): Promise<string> => {
    const run = await prepare(project(record), { chatTemplate: CHATML });
    return recordLines((await previewRecord(run))!)
      .slice(1)
      .join('\n')
      .replace(/\d+/g, 'N');
  };

  it('shows the mask of a conversation, and escapes control characters', async () => {
    expect(
      await shown((i) => ({ messages: [user(`\x1b[m\u202e ${i}`), answer('On.')] })),
    ).toBe(String.raw`N tokens, N in the loss
masked    | <|im_start|>user\n
masked    | \u{Nb}[m\u{Ne} N<|im_end|>\n
masked    | <|im_start|>assistant\n
trained   | On.<|im_end|>
masked    | \n`);
  });

  it('shows a prompt, and both answers of a pair', async () => {
    expect(await shown((i) => ({ prompt: `Pump ${i}?`, completion: ' On.' }))).toMatch(
      /masked +\| Pump N\?\ntrained +\| {2}On\.<\|endoftext\|>$/,
    );
    expect(
      await shown((i) => ({ prompt: [user(`Pump ${i}?`)], chosen: [answer('On.')], rejected: [answer('No.')] })),
    ).toMatch(/^chosen: .*trained +\| On\..*rejected: .*trained +\| No\./s);
  });
});
