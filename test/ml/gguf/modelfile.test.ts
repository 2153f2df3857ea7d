import { cpSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { type Modelfile, modelfileOf } from '../../../src/ml/gguf/modelfile.ts';
import { loadFolderTokenizer } from '../../../src/ml/models/tokenizer-files.ts';
import { FIXTURES } from '../models/reference.ts';

/** Ollama prefers the GGUF file's Jinja template if that supports tools (ollama/ollama, `server/images.go`). */

const TOOLS = '{% if tools %}Tools: {{ tools | tojson }}{% endif %}';
const chatMl = (content: string): string =>
  `{% for m in messages %}<|im_start|>{{ m.role }}\n${content}<|im_end|>{% endfor %}{% if add_generation_prompt %}<|im_start|>{{ 'assistant\\n' }}{% endif %}`;
const PLAIN = chatMl('{{ m.content }}');
/** A Go template has no equivalent of the turns' numbers. */
const NUMBERED = chatMl('{{ loop.index }}. {{ m.content }}');

function modelfileWith(template: string): Modelfile {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-modelfile-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  cpSync(`${FIXTURES}/tokenizers/llama3`, folder, { recursive: true });
  writeFileSync(path.join(folder, 'chat_template.jinja'), template);
  return modelfileOf({ ...loadFolderTokenizer(folder), isChat: true });
}

it('limits the notice about tool calls to older versions of Ollama', () => {
  expect(modelfileWith(PLAIN).notices).toEqual([]);
  const { notices, instructions } = modelfileWith(TOOLS + PLAIN);
  expect(notices).toEqual([
    expect.stringMatching(/Recent versions of Ollama use the original instead\. With an older one, use llama-server/),
  ]);
  expect(instructions).toContain(`# ${notices[0]}\nTEMPLATE `);
});

it('says that a differing prompt is right in a recent Ollama only if the template has tools', () => {
  const differs = expect.stringMatching(/^No Ollama template is equivalent/);
  expect(modelfileWith(NUMBERED).notices).toEqual([differs]);
  expect(modelfileWith(TOOLS + NUMBERED).notices).toEqual([differs, expect.stringMatching(/prompts do not differ/)]);
});
