//! Lost responses.

use super::*;

/// An address that leads to `broker`, and ends the connection instead of the first response to a
/// request with records.
async fn losing_an_answer(broker: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        let mut is_lost = false;
        while let Ok((mut client, _)) = listener.accept().await {
            let mut server = TcpStream::connect(broker).await?;
            while let Ok(request) = frame(&mut client).await {
                server.write_all(&request).await?;
                let answer = frame(&mut server).await?;
                let has_records = request.windows(7).any(|bytes| bytes == b"payload");
                if has_records && !std::mem::replace(&mut is_lost, true) {
                    break;
                }
                client.write_all(&answer).await?;
            }
        }
        std::io::Result::Ok(())
    });
    address
}

/// A request or a response, with its length before it.
pub async fn frame(stream: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let length = stream.read_u32().await?;
    let mut frame = length.to_be_bytes().to_vec();
    frame.resize(4 + length as usize, 0);
    stream.read_exact(&mut frame[4..]).await?;
    Ok(frame)
}

#[tokio::test]
async fn messages_whose_answer_was_lost_are_stored_once_and_are_no_duplicates() {
    let rig = Rig::start().await;
    let address = losing_an_answer(rig.server.local_addr()).await;
    let broker = connect(&format!("log://{address}?partitions=4"))
        .await
        .expect("a broker");
    let sent = batch(1, messages(1..21));
    let answer = timeout(PATIENCE, broker.publish(&sent)).await;
    let outcomes = answer.expect("in time").into_result().expect("published");
    assert_eq!(outcomes, vec![Outcome::Sent { duplicate: false }; 20]);
    let log: &Arc<Log> = rig.server.log();
    let ends = (0..4).map(|p| log.offsets("orders.placed", p).expect("held").1);
    assert_eq!(ends.sum::<i64>(), 20);
}
