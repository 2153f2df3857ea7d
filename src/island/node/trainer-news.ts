import type { EngineReport } from '../../exchange/protocol/engine-report.ts';
import type { NoticeCode, Say } from '../../util/notices.ts';

/** The messages that the training thread sends besides its replies. */
export type TrainerNews =
  | { readonly kind: 'notice'; readonly sentence: string; readonly code: NoticeCode | undefined }
  | { readonly kind: 'tokenizing'; readonly share: number }
  | { readonly kind: 'started'; readonly report: EngineReport };

/** Logs the training thread's notices, and its tokenization progress in steps of 10 %. */
export function newsReader(log: Say, onStarted: (report: EngineReport) => void): (message: unknown) => void {
  let logged = 0;
  return (message) => {
    const news = message as TrainerNews;
    if (news.kind === 'started') return onStarted(news.report);
    if (news.kind === 'notice') return news.code === undefined ? log(news.sentence) : log(news.sentence, news.code);
    const { share } = news;
    if (share < logged) logged = 0;
    if (share - logged < 0.1 && (share < 1 || logged === 1)) return;
    logged = share;
    log(`tokenizing: ${Math.round(share * 100)} %`);
  };
}
