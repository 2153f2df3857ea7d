import { opensReasoning, promptTail } from '../answers/reasoning.ts';
import { CALL_OPENERS, type CalledTool, isCallToken, readToolCalls, type Tool } from '../answers/tool-calls.ts';
import type { Tokenizer } from '../tokenizer.ts';
import { type TextStream, textStream } from './text-stream.ts';

/** A `tag` is where reasoning begins or ends. The texts of all pieces together are the reply in Qwen's notation. */
export interface ReplyPiece {
  readonly kind: 'answer' | 'reasoning' | 'tag';
  readonly text: string;
}

const OPENERS = ['<think>', '<thinking>', '[THINK]', '<|channel>thought'];
const CLOSERS = ['</think>', '</thinking>', '[/THINK]', '<channel|>'];
/** In gpt-oss's Harmony format, each part of a reply has a header that names its channel or its tool. */
const HEADER_OPENERS = ['<|start|>', '<|channel|>'];
const HEADER_END = '<|message|>';
/** Llama's call is a reply that consists of JSON. */
const BARE_CALLS = ['{"name"', '{"type": "function"'];
const MARKER_TOKENS: ReadonlySet<string> = new Set([...OPENERS, '<|channel>', ...CLOSERS]);

/**
 * Splits an assistant's tokens into reasoning, answer and tool calls while they are generated. Text that may begin a
 * marker is held back until that is decided, and calls until the end.
 */
export class ReplyStream {
  readonly #tokenizer: Tokenizer;
  readonly #text: TextStream;
  readonly #tools: readonly Tool[];
  readonly #pieces: ReplyPiece[] = [];
  #state: 'answer' | 'reasoning' | 'header' | 'calls' = 'answer';
  #held = '';
  #hasAnswer = false;
  #calls: readonly CalledTool[] = [];

  /**
   * @param tools those in the prompt. Without any, a call is ordinary text.
   * @param isChat false if the text continues a prompt that the reader sees, whose markers are then not repeated
   */
  constructor(tokenizer: Tokenizer, prompt: readonly number[], tools: readonly Tool[] = [], isChat = true) {
    this.#tokenizer = tokenizer;
    this.#text = textStream(tokenizer, prompt);
    this.#tools = tools;
    if (!isChat) return;
    if (opensReasoning(tokenizer, prompt)) this.#beginReasoning();
    else if (promptTail(tokenizer, prompt).endsWith('<|start|>assistant')) this.#state = 'header';
  }

  /** Known after {@link end}. */
  get calls(): readonly CalledTool[] {
    return this.#calls;
  }

  push(id: number): readonly ReplyPiece[] {
    const token = this.#tokenizer.tokenOf(id) ?? '';
    if (HEADER_OPENERS.includes(token)) this.#beginHeader();
    else if (token === HEADER_END) this.#endHeader();
    else if (!this.#tokenizer.isSpecial(id)) this.#take(this.#text.push(id));
    else if (this.#state === 'header') this.#take(' ');
    else if (MARKER_TOKENS.has(token) || (this.#tools.length > 0 && isCallToken(token)))
      this.#take(this.#text.end() + token);
    return this.#pieces.splice(0);
  }

  end(): readonly ReplyPiece[] {
    this.#flush();
    return this.#pieces.splice(0);
  }

  #flush(): void {
    this.#take(this.#text.end());
    const read = this.#state === 'calls' ? readToolCalls(this.#held, this.#tools) : undefined;
    this.#calls = [...this.#calls, ...(read?.calls ?? [])];
    // A model that has not learned the format writes its answer where the header belongs.
    const isCutHeader = this.#state === 'header' && this.#held.startsWith(HEADER_OPENERS[0]!);
    if (!isCutHeader) this.#emit(read?.rest ?? this.#held);
    this.#held = '';
  }

  #beginHeader(): void {
    if (this.#state !== 'header') this.#flush();
    if (this.#state === 'reasoning') this.#endReasoning();
    this.#state = 'header';
    this.#held = `${HEADER_OPENERS[0]}${this.#held} `;
  }

  #endHeader(): void {
    if (this.#state !== 'header') return;
    const header = this.#held;
    const tool = /\bto=functions\.([\w.-]+)/.exec(header)?.[1];
    [this.#state, this.#held] = tool === undefined ? ['answer', ''] : ['calls', `${tool}[ARGS]`];
    if (tool === undefined && /\b(?:analysis|to=self)\b/.test(header)) this.#beginReasoning();
  }

  #beginReasoning(marker = ''): void {
    this.#state = 'reasoning';
    this.#pieces.push({ kind: 'tag', text: marker === '<thinking>' ? marker : '<think>' });
  }

  #endReasoning(marker = ''): void {
    this.#state = 'answer';
    this.#pieces.push({ kind: 'tag', text: marker === '</thinking>' ? marker : '</think>' });
  }

  /** Reasoning comes first, so an answer can quote its markers. */
  #expectedMarkers(): readonly string[] {
    if (this.#state === 'reasoning') return CLOSERS;
    if (this.#tools.length === 0) return this.#hasAnswer ? [] : OPENERS;
    return this.#hasAnswer ? CALL_OPENERS : [...OPENERS, ...CALL_OPENERS, ...BARE_CALLS];
  }

  #take(text: string): void {
    this.#held += text;
    while (this.#held !== '' && (this.#state === 'answer' || this.#state === 'reasoning')) {
      const markers = this.#expectedMarkers();
      const marker = markers.find((each) => this.#held.startsWith(each));
      if (marker === undefined) {
        if (markers.some((each) => each.startsWith(this.#held))) return;
        this.#emit(this.#held[0]!);
      } else if (CLOSERS.includes(marker)) this.#endReasoning(marker);
      else if (OPENERS.includes(marker)) this.#beginReasoning(marker);
      else {
        this.#state = 'calls';
        return;
      }
      this.#held = this.#held.slice(marker?.length ?? 1);
    }
  }

  #emit(text: string): void {
    if (text === '') return;
    const kind = this.#state === 'reasoning' ? 'reasoning' : 'answer';
    this.#hasAnswer ||= kind === 'answer' && text.trim() !== '';
    const before = this.#pieces.at(-1)?.kind === kind ? this.#pieces.pop()!.text : '';
    this.#pieces.push({ kind, text: before + text });
  }
}
