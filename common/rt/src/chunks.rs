//! Carries a stream of bytes, such as an archive, between blocking code and the messages of a call, in bounded memory.
//!
//! **A stream that fails never looks complete.** Many prefixes of an archive are valid archives, so the receiving end gets
//! an error instead of an early end.

use futures::{Stream, StreamExt as _, future, stream};
use std::{
    io::{self, BufRead, BufWriter, Cursor, Read, Write},
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};
use tokio::{io::AsyncRead, sync::mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::ReaderStream;
use tonic::{Response, Status};

/// The size of a full chunk. It is far below the 4 MiB at which gRPC servers refuse a message.
pub const CHUNK_BYTES: usize = 256 << 10;

/// The number of chunks by which a producer may run ahead of its consumer.
const QUEUE_CHUNKS: usize = 4;

/// A chunk, or `None` after the last one. If the queue closes without `None`, the stream has failed.
type Queued = Option<Vec<u8>>;

/// Reads a file or a pipe in chunks.
pub fn from_reader<R: AsyncRead>(reader: R) -> ReaderStream<R> {
    ReaderStream::with_capacity(reader, CHUNK_BYTES)
}

/// Yields what `produce` writes, and its error if it fails. `produce` must write on a thread that may block. Once the stream
/// is dropped, its writes fail.
pub fn from_writer<E, F>(produce: impl FnOnce(BufWriter<Writer>) -> F) -> impl Stream<Item = Result<Vec<u8>, E>>
where
    F: Future<Output = Result<(), E>>,
{
    let (sender, chunks) = mpsc::channel(QUEUE_CHUNKS);
    let produced = stream::once(produce(BufWriter::with_capacity(CHUNK_BYTES, Writer(sender))));
    let failure = produced.filter_map(|result| future::ready(result.err().map(Err)));
    stream::select(ReceiverStream::new(chunks).map(Ok), failure)
}

/// Lets `consume` read the chunks, which it must do on a thread that may block. If the chunks fail, or this future is
/// dropped, the next read fails. The error of the chunks is returned first, because it is the cause.
pub async fn into_reader<B, T, E, F>(
    chunks: impl Stream<Item = Result<B, E>>,
    consume: impl FnOnce(Reader) -> F,
) -> Result<T, E>
where
    B: AsRef<[u8]>,
    F: Future<Output = Result<T, E>>,
{
    let (sender, queue) = mpsc::channel(QUEUE_CHUNKS);
    let reader = Reader { queue, chunk: Some(Cursor::default()) };
    let (fed, consumed) = future::join(feed(chunks, sender), consume(reader)).await;
    fed.and(consumed)
}

/// Sends the chunks as the request of `call`. If they fail, the call is cancelled and their error is returned.
pub async fn upload<B, T, E, F>(
    chunks: impl Stream<Item = Result<B, E>>,
    call: impl FnOnce(Upload) -> F,
) -> Result<T, E>
where
    B: AsRef<[u8]>,
    E: From<Status>,
    F: Future<Output = Result<Response<T>, Status>>,
{
    let (sender, queue) = mpsc::channel(QUEUE_CHUNKS);
    let failure = async {
        feed(chunks, sender).await?;
        future::pending().await
    };
    tokio::select! {
        biased;
        failed = failure => failed,
        reply = call(Upload(queue)) => Ok(reply?.into_inner()),
    }
}

/// Queues the chunks, cut to [`CHUNK_BYTES`], until they end or the consumer stops reading.
async fn feed<B: AsRef<[u8]>, E>(
    chunks: impl Stream<Item = Result<B, E>>,
    queue: mpsc::Sender<Queued>,
) -> Result<(), E> {
    let mut chunks = pin!(chunks.take_until(queue.closed()));
    while let Some(bytes) = chunks.next().await {
        let bytes = bytes?;
        for chunk in bytes.as_ref().chunks(CHUNK_BYTES) {
            // If the consumer has stopped, `take_until` ends the loop.
            let _ = queue.send(Some(chunk.to_vec())).await;
        }
    }
    // Tonic reports a cancelled request as a normal end of its messages. Yield, so that the server drops the handler of
    // a cancelled request here. The end marker is then queued only if the client has really finished.
    tokio::task::yield_now().await;
    let _ = queue.send(None).await;
    Ok(())
}

/// The blocking end of [`from_writer`].
#[derive(Debug)]
pub struct Writer(mpsc::Sender<Vec<u8>>);

impl Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(CHUNK_BYTES)];
        self.0.blocking_send(chunk.to_vec()).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The blocking end of [`into_reader`].
#[derive(Debug)]
pub struct Reader {
    queue: mpsc::Receiver<Queued>,
    /// The chunk that is being read, or `None` after the end.
    chunk: Option<Cursor<Vec<u8>>>,
}

impl BufRead for Reader {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.chunk.as_ref().is_some_and(|chunk| chunk.position() == chunk.get_ref().len() as u64) {
            let next = self.queue.blocking_recv().ok_or_else(|| io::Error::other("the transfer was interrupted"))?;
            self.chunk = next.map(Cursor::new);
        }
        self.chunk.as_mut().map_or(Ok(&[]), BufRead::fill_buf)
    }

    fn consume(&mut self, bytes: usize) {
        if let Some(chunk) = &mut self.chunk {
            chunk.consume(bytes);
        }
    }
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.fill_buf()?.read(buffer)?;
        self.consume(bytes);
        Ok(bytes)
    }
}

/// The chunks that [`upload`] gives to its call.
#[derive(Debug)]
pub struct Upload(mpsc::Receiver<Queued>);

impl Stream for Upload {
    type Item = Vec<u8>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Vec<u8>>> {
        // After a failure the stream must not end: the connection's task could send that end before the cancellation.
        ready!(self.0.poll_recv(cx)).map_or(Poll::Pending, Poll::Ready)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{FutureExt as _, TryStreamExt as _};
    use tokio::task::spawn_blocking;

    async fn read_to_end(mut reader: Reader) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        spawn_blocking(move || reader.read_to_end(&mut bytes).map(|_| bytes)).await?
    }

    #[tokio::test]
    async fn bytes_arrive_complete_from_a_writer_at_a_reader() {
        for length in [0, 5, CHUNK_BYTES, 3 * QUEUE_CHUNKS * CHUNK_BYTES + 5] {
            let sent: Vec<u8> = (0..=250).cycle().take(length).collect();
            let copy = sent.clone();
            let chunks = from_writer(|mut to| async { spawn_blocking(move || to.write_all(&copy)).await? });
            let chunks = chunks.inspect_ok(|chunk| assert!(chunk.len() <= CHUNK_BYTES));
            assert!(into_reader(chunks, read_to_end).await.unwrap() == sent, "{length} bytes");
        }
    }

    #[tokio::test]
    async fn the_error_of_a_writer_reaches_the_reader_and_the_caller() {
        let fail = |mut to: BufWriter<Writer>| to.write_all(b"half").and(Err(io::Error::other("the disk broke")));
        let chunks = from_writer(|to| async move { spawn_blocking(move || fail(to)).await? });
        let consume = async |reader| {
            assert!(read_to_end(reader).await.is_err());
            Ok(())
        };
        assert_eq!(into_reader(chunks, consume).await.unwrap_err().to_string(), "the disk broke");
    }

    #[tokio::test]
    async fn a_reader_that_fails_does_not_wait_for_more_chunks() {
        let silent = stream::pending::<Result<Vec<u8>, &str>>();
        assert_eq!(into_reader(silent, |_| future::ready(Err::<(), _>("refused"))).await, Err("refused"));
    }

    #[tokio::test]
    async fn a_handler_that_is_dropped_when_its_messages_end_gives_its_reader_no_end() {
        let mut kept = None;
        let handler = into_reader(stream::iter([Ok(b"half")]), |reader| {
            kept = Some(reader);
            future::pending::<io::Result<()>>()
        });
        assert!(handler.now_or_never().is_none());
        assert!(read_to_end(kept.unwrap()).await.is_err());
    }

    #[tokio::test]
    async fn an_upload_is_cut_into_chunks_and_has_no_end_if_it_fails() {
        let count = async |upload: Upload| Ok(Response::new(upload.map(|chunk| chunk.len()).collect::<Vec<_>>().await));
        let whole = stream::iter([Ok::<_, Status>(vec![0; CHUNK_BYTES + 1])]);
        assert_eq!(upload(whole, count).await.unwrap(), [CHUNK_BYTES, 1]);

        let mut kept = None;
        let failed = upload(stream::iter([Ok(b"half"), Err(Status::aborted("gone"))]), |upload| {
            kept = Some(upload);
            future::pending::<Result<Response<()>, Status>>()
        });
        assert_eq!(failed.await.unwrap_err().message(), "gone");
        assert_eq!(kept.unwrap().count().now_or_never(), None);
    }
}
