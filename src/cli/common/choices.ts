export const EXPORT_FORMATS = ['transformers', 'onnx', 'gguf', 'peft'] as const;
export const MARKET_PORT = 7_440;

export const DATA_KINDS = ['text', 'conversations', 'table', 'images'] as const;
export type DataKind = (typeof DATA_KINDS)[number];
